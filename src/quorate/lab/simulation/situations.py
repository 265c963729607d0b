"""Named rare situations, and which of them a run has reached.

A campaign without a violation says nothing about code that no seed ran. So the model, the checks
and the workloads leave *signs*: a phrase in ``Checkers.signs``, the reason for which an engine
ignored an event, or the name of a workload's counter that is not zero.

Invariant: leaving a sign changes nothing in a run, its digest included.
"""

from collections.abc import Collection
from typing import NamedTuple

from quorate.consensus.registry import DEFAULT_ENGINE


class Situation(NamedTuple):
    """Something that few runs reach.

    Attributes:
        description: what happens in it.
        signs: any of them shows it, and so does its name.
        workloads: those that can reach it; empty: all.
        engines: the same.
    """

    name: str
    description: str
    signs: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()
    engines: tuple[str, ...] = ()

    def is_possible(self, workload: str, engine: str) -> bool:
        """Whether a run of this workload on this engine can reach it."""
        return workload in (self.workloads or (workload,)) and engine in (self.engines or (engine,))


def _on(engine: str, name: str, description: str, *signs: str) -> Situation:
    return Situation(name, description, signs, engines=(engine,))


def _in(workloads: str, name: str, description: str, *signs: str) -> Situation:
    return Situation(name, description, signs, workloads=tuple(workloads.split()))


def _any(name: str, description: str, *signs: str) -> Situation:
    return Situation(name, description, signs)


_RAFT = DEFAULT_ENGINE
_GROUPS = "groups moves snapshots audits regrouping moving-locks actors-in-groups"
_ACTORS = "actors actors-in-groups"
_FEEDS = "feeds feeds-in-groups"

SITUATIONS = (
    # elections and logs
    _any("late-election", "a node wins an epoch after a later one was won"),
    _any("late-commit", "a deposed leader commits what its successor has committed"),
    _any("log-truncated", "a node deletes entries that a leader has replaced"),
    _any("majority-overwritten", "an entry that a majority had is replaced (Raft Fig. 8)"),
    _any("lease-refuses-vote", "a node refuses its vote because a lease may still run",
         "vote refused: a lease may run"),
    _any("commit-under-a-lease", "an entry is committed while a follower holds a read lease",
         "commit-under-a-lease"),
    _any("transfer-given-up", "a transfer of leadership is given up", "transfer given up"),
    _any("log-paged", "a leader reads entries for a follower back from its disk"),
    _any("paged-log-compacted", "such entries are compacted before they are read"),
    # the engines for study
    _on("paxos", "paxos-leader-behind", "a node leads that Raft would not elect: its log is behind",
        "behind"),
    _on("paxos", "paxos-older-log", "a new leader continues an older log than Raft would",
        "older log"),
    _on("paxos", "paxos-orphan", "a new leader drops a value whose predecessor is lost", "orphan"),
    _on("zab", "zab-leader-behind", "a node leads that Raft would not elect: its log is behind",
        "behind"),
    _on("zab", "zab-older-log", "a new leader continues an older log than Raft would", "older log"),
    # snapshots
    _any("snapshot-installed", "a follower receives a whole snapshot"),
    _any("snapshot-over-conflict", "a snapshot replaces a longer log that conflicts with it"),
    _any("snapshot-failed", "a node abandons a snapshot because its disk is full"),
    _any("down-in-snapshot", "a node goes down while it writes a snapshot"),
    _any("append-during-install", "entries arrive while a snapshot is being stored",
         "append while a snapshot is being stored"),
    # disks
    _any("vote-written-ahead", "a vote is written ahead of entries that wait for disk space"),
    _any("leader-disk-full", "a leader with a full disk transfers its leadership",
         "handed over: our disk is full"),
    _any("leader-disk-stalled", "a leader with a stalled disk transfers its leadership",
         "handed over: our disk stands still"),
    _any("crash-in-recovery", "a node loses power while it recovers its log"),
    _any("log-backfilled", "a starting node asks the others for what its damaged log lacks"),
    _any("log-damaged", "a node starts with a damaged log, which the leader must repair"),
    _any("log-in-doubt", "a node cuts a last write that it may have acknowledged"),
    _any("damaged-refuses-vote", "a node refuses its vote because its disk lost data",
         "vote refused: the disk lost something"),
    _on(_RAFT, "revert-found", "a peer shows a node that its volume was reverted"),
    _on(_RAFT, "revert-unseen", "no peer with a record of what a reverted node forgot reaches it"),
    # membership
    _on(_RAFT, "change-given-up", "a change of members is rolled back"),
    _on(_RAFT, "change-in-doubt", "a leader is deposed during a change of members"),
    _on(_RAFT, "configuration-truncated", "a node goes back to an earlier configuration"),
    _on(_RAFT, "elected-in-joint", "a leader is elected by a joint configuration"),
    _on(_RAFT, "leader-removed", "a leader commits its own removal",
        "stepped down: removed from the cluster"),
    # clients
    _in("tree", "session-expired", "the cluster ends a session", "expired"),
    _in("tree", "write-sent-again", "a client repeats a write whose outcome it lacks", "again"),
    _in("locks", "hold-lost", "a holder loses its lock", "lost"),
    _in("locks", "fence-refuses", "a store refuses the late write of a holder", "fence_refused"),
    _in("locks", "guard-refuses", "a guard refuses a late transaction", "guard_refused"),
    _in("locks", "work-overdue", "work goes on for a lease after its hold ends", "work_overdue"),
    _in("locks", "party-in-doubt", "a party cannot know whether a barrier counted it",
        "parties_in_doubt"),
    _in("locks", "strict-deadlines", "no fault of the cluster extends a lock's deadlines",
        "strict_seconds"),
    _in("locks", "old-holder-sure", "a holder is still sure when a restored cluster serves"),
    _in("jobs", "job-cut-short", "a run of a job loses its hold or its process", "runs_cut_short"),
    _in("merging", "delta-relayed", "a replica gets updates without a quorum", "relayed"),
    # objects and actors
    _in("objects", "upgrade-under-faults", "a class is upgraded while faults last",
        "upgraded_under_faults"),
    _in("objects", "class-missing", "a node stops because it lacks a class", "lacked_code"),
    _in("objects", "call-differed", "a runner gives a call a result of its own", "differed"),
    _in("objects", "runner-ended", "a call hangs or crashes in a runner", "runners_ended"),
    _in("objects", "call-put-off", "a call has waited too long for a runner", "put_off"),
    _in(_ACTORS, "partition-lost", "a worker loses a partition of actors", "holds_lost"),
    _in(_ACTORS, "call-repeated", "an actor answers a repeated call from its record", "repeats"),
    _in(_ACTORS, "save-refused", "the cluster refuses the save of an actor", "refused_saves"),
    _in(_ACTORS, "actor-commit-in-doubt", "a worker must find out whether actors committed",
        "doubts"),
    _in(_ACTORS, "work-set-aside", "work that ends its process is set aside", "set_aside"),
    # groups
    _in(_GROUPS, "supervisor-commits", "a leader commits a dead client's transaction",
        "supervisor_committed"),
    _in(_GROUPS, "supervisor-aborts", "a leader aborts a dead client's transaction",
        "supervisor_aborted"),
    _in(_GROUPS, "prepared-restored", "a node starts from a snapshot with a prepared transaction",
        "restored_prepared"),
    _in(_GROUPS, "session-end-parked", "the end of a session waits for a transaction's lock",
        "parked_endings"),
    _in("moving-locks", "hold-moved", "a held lock moves to another group", "holds_moved"),
    _in("regrouping", "group-removed", "a group is drained and removed", "groups_removed"),
    # feeds
    _in(_FEEDS, "feed-below-floor", "a cursor just below a ring's floor is reset", "below_reset"),
    _in(_FEEDS, "feed-at-floor", "a cursor at a ring's floor continues", "floor_continued"),
    _in(_FEEDS, "feed-ahead", "a cursor just ahead of its node continues", "ahead_continued"),
    _in(_FEEDS, "feed-resumed", "a new process continues from a saved cursor", "resumed"),
    _in(_FEEDS, "feed-node-down", "a node goes down once mirrors exist", "nodes_down"),
    _in(_FEEDS, "feed-after-snapshot", "a ring begins at a snapshot", "rings_at_snapshots"),
    _in(_FEEDS, "feed-refused", "an ACL or a grant shuts a reader out", "refused_NoAuth"),
    _in("feeds", "feed-restored", "a mirror is reset by a restored cluster", "resets_by_restore"),
    _in("feeds-in-groups", "feed-moved", "a mirror is reset after a move", "resets_by_move"),
)  # fmt: skip


def reached(signs: Collection[str], workload: str, engine: str) -> list[str]:
    """The names of the situations that these signs of a run show."""
    return [
        each.name
        for each in SITUATIONS
        if each.is_possible(workload, engine)
        and any(sign in signs for sign in (each.name, *each.signs))
    ]
