"""What all engines need: a node's state, copying a log, snapshots, reads, timers and repair.

Nothing here decides who leads or what is committed. Of the three papers, only Raft's describes
these mechanisms, so the modules cite its sections and say *term* for the epoch.
"""
