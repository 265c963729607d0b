"""The two engines for study, Multi-Paxos (``paxos/``) and ZAB (``zab/``), and what they share.

Both papers assume a leader oracle, and both let a new leader take entries from other nodes, which a
Raft leader never does. For what their papers leave open they use Raft's state, log shipping,
snapshots, reads, timers and repair, where *term* means the epoch. They never use its election or
its commit rule. This package is not compiled.
"""
