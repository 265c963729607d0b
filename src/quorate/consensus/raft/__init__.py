"""Raft, with a map from its paper to the code.

``engine.py`` is the only way in and out. Below, ``file.name`` is in this package. Sections without
a name are those of Ongaro and Ousterhout 2014; the dissertation is Ongaro 2014.

Figure 2, State
    currentTerm, votedFor, log, commitIndex      ``state.RaftState``
    stored before any reply                      ``state.RaftState.send``
    lastApplied                                  ``state.RaftState.deliver``
    nextIndex, matchIndex                        ``leader_state.LeaderState``

Figure 2, RequestVote
    arguments, results                           ``messages.VoteRequest``, ``messages.VoteReply``
    receiver                                     ``voting.on_vote_request``
    1  refuse an older term                      ``voting.can_vote_for``
    2  the vote is still free                    ``voting.can_vote_for``
       and the log is up to date:                ``voting.is_log_acceptable``
       grant it                                  ``voting.grant_vote``

Figure 2, AppendEntries
    arguments                                    ``messages.Append``, ``messages.Heartbeat``
    results                                      ``messages.AppendReply``
                                                 ``messages.AppendRejected``
    1  refuse an older term                      ``engine._on_older_term``
    2  refuse unless the previous entry matches  ``follower.on_append``
    3  delete from the first conflict on         ``follower.first_difference``, ``follower.store``
    4  append what is new                        ``follower.store``
    5  follow the leader's commit index          ``follower.advance_commit``

Figure 2, Rules for Servers
    all: apply what is committed                 ``state.RaftState.deliver``
    all: follow a newer term                     ``engine._on_received``, ``timers.adopt_epoch``
    follower: answer requests                    ``engine._on_received``, ``follower.flush``
    follower: campaign after a timeout           ``election.on_election_timeout``
    candidate: start an election                 ``election.campaign``
    candidate: lead with a majority              ``election.on_vote_reply``, ``election._tally``
    candidate: follow a new leader               ``follower.hear_leader``
    candidate: try again after a timeout         ``timers.arm_retry``
    leader: send heartbeats                      ``sending.schedule_heartbeat``, ``sending.flush``
    leader: append a command                     ``leader.on_propose``
    leader: send what a follower lacks           ``sending.replicate``
    leader: on success, note the match           ``leader.on_append_reply``
    leader: on a mismatch, go back               ``sending.on_append_rejected``
    leader: commit by majority, own term only    ``leader.advance_commit``

Figure 13, InstallSnapshot
    arguments, results                           ``messages.InstallChunk``
                                                 ``messages.InstallReply``
    sender                                       ``snapshots.begin_sending``, ``snapshots.on_read``
    1    refuse an older term                    ``engine._on_older_term``
    2    begin a new snapshot                    ``snapshots.on_chunk``
    3-5  store the chunk, reply, save the last   ``snapshots._store_chunk``
    6    keep a log that agrees with it          ``snapshots.on_durable``
    7    discard any other log                   ``snapshots._replace_log``
    8    reset the state machine                 ``snapshots.on_durable``

Elsewhere in the paper
    §5.2   random election timeouts              ``state.RaftState.reset_election_timer``
    §6     joint consensus                       ``membership.on_change``, ``membership.on_commit``
    §7     log compaction                        ``snapshots.on_saved``
    §8     a no-op at the start of a term        ``leader.append_first_entry``
    Fig. 3 the five guarantees, checked          ``lab/simulation/checks/consensus.py``

The dissertation
    §3.10    leadership transfer                 ``transfer.on_transfer``
                                                 ``election.on_timeout_now``
    §4.1     the latest configuration counts     ``state.RaftState.append_entry``
    §4.2.1   new voters catch up first           ``membership._check_catch_up``
    §4.2.2   a removed leader steps down         ``transfer.begin_resigning``
    §4.2.3   no vote while a leader is heard     ``timers.has_live_leader``
    §6.2     check-quorum                        ``sending.check_quorum``
    §6.4     ReadIndex                           ``reads.begin_round``, ``reads.release_confirmed``
    §6.4.1   leases                              ``leases.read_as_leader``, ``leases.on_promised``
    §9.6     pre-vote                            ``election.start_pre_vote``
    §10.2.1  the leader writes in parallel       ``leader.on_durable``
    §10.2.2  batching and pipelining             ``sending.replicate``

In neither
    damaged disks                                ``repair.begin``
    reverted disks                               ``forgetting.has_forgotten``, ``start_wait.begin``
    full disks                                   ``space.on_disk_space``
    a log that is larger than memory             ``log_paging.evict``
    catching up while writes go on               ``catch_up.compact``
    signs of life during a long turn             ``busy.pulses``, ``busy.on_was_busy``
    signs of life on a slow link                 ``busy.on_arriving``
    leases of followers                          ``leases.grant``, ``leases.read_as_follower``
    witnesses                                    ``witness``
    failover when a connection closes            ``election.on_leader_closed``
"""
