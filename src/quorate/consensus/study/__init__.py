"""What the two engines for study, Multi-Paxos and ZAB, have in common beyond ``common/``.

Both papers assume a leader oracle, and both let a new leader take entries from other nodes, which a
Raft leader never does. Neither this package nor those engines are compiled.
"""
