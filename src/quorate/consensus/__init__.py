"""The interface of a consensus engine, and the engines: Raft, Multi-Paxos and ZAB. Pure."""
