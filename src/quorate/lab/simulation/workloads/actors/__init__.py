"""The workloads ``actors`` and ``idempotency``, also in groups: a bank whose accounts are actors.

account       the class, in two texts
steps         the syntax of steps; ``plan`` draws them, and ``repeats`` those of ``idempotency``
connections   between callers and workers
process       a client's program, with its worker and its faults
teller        turns steps into calls
bank          all of these in one run; ``workload`` puts it on one cluster, or on groups
"""
