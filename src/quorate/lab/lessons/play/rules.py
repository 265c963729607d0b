"""The rules that a student can switch off: mutants whose lack shows after a few commands.

Each of Raft's rules is a task. The places are those of the extended version of the paper: Ongaro
and Ousterhout, "In Search of an Understandable Consensus Algorithm".

Invariant: a rule's cluster does not break while the student only waits.
"""

from collections.abc import Collection
from typing import Any, NamedTuple

from quorate.lab.lessons.story import mutant_of
from quorate.lab.mutants import commits, elections, logs, membership, paxos, reads, replicas, zab
from quorate.lab.mutants.mutant import Mutant

_RAFT, _PAXOS, _ZAB = ("raft",), ("paxos",), ("zab",)
_ALL = _RAFT + _PAXOS + _ZAB


class Rule(NamedTuple):
    """A rule, and how to break a cluster that lacks it.

    Attributes:
        hints: each gives away more than the one before it.
        solution: commands for seed 0, separated by semicolons.
        nodes: the size of the cluster that the solution needs.
        story: a story and its step, if the solution begins there and not in a new cluster.
    """

    mutant: Mutant
    hints: tuple[str, ...]
    solution: str
    engines: tuple[str, ...] = _RAFT
    nodes: int = 3
    story: tuple[str, int] | None = None

    def setup(self, engine: str = "raft") -> dict[str, Any]:
        """The arguments of the ``Playground`` in which the solution works."""
        if self.story:
            return {"story": self.story[0], "step": self.story[1], "without": self.mutant.name}
        return {"engine": engine, "nodes": self.nodes, "without": self.mutant.name}


class Task(NamedTuple):
    """A request to break Raft without one rule. Any violated property solves it.

    Attributes:
        place: where the paper states the rule.
        statement: the rule in plain words.
        goal: what the student should bring about.
        why: how the rule prevents that; it is told after the task is solved.
    """

    title: str
    place: str
    statement: str
    goal: str
    why: str
    rule: Rule


_LEADS = "timeout 1; wait 200ms"
# Node 3 times out while nobody hears it, so that its timer cannot race that of node 2.
_LAGS = (
    f"{_LEADS}; cut 1 2; write 1 x 1; wait 30ms; isolate 1; cut 2 3; wait 1s; timeout 3; "
    "wait 50ms; mend 2 3; timeout 2; wait 200ms"
)
_LAGS_HINTS = (
    "A write is committed as soon as two of the three nodes have it. Let one node miss a write.",
    (
        "Cut the leader off as soon as it has answered, and let the node that missed the write be "
        "the next candidate."
    ),
)
_RIVALS = "cut 1 3; timeout 1; timeout 3"
_RIVALS_HINTS = (
    "You need two candidates that both reach the third node.",
    "Let two nodes time out at the same moment, before there is a leader.",
)
_STRANDED = f"{_LEADS}; isolate 1; write 1 x 1; wait 1s"
_STRANDED_HINT = "Cut the leader off and write through it, so that it alone has that entry."
_OUTLASTS_ITS_LEADER = "wait 300ms; timeout 2"  # a node supports nobody while it trusts a leader

TASKS = (
    Task(
        "One vote per term",
        "§5.2",
        "A node votes for at most one candidate in a term.",
        "Get two leaders elected in the same term.",
        "Any two majorities share a node. That node has one vote, so only one candidate can win a "
        "term.",
        Rule(
            mutant_of(elections.GROUP, "votes-for-everybody"),
            _RIVALS_HINTS,
            f"{_RIVALS}; wait 200ms",
        ),
    ),
    Task(
        "A majority elects",
        "§5.2",
        "A candidate becomes leader only with the votes of more than half of the nodes.",
        "One vote of three is now enough. Get a leader that lacks a committed write.",
        "A committed write is on a majority, so any majority of voters includes a node that has "
        "it. That node refuses a candidate which lacks it.",
        Rule(
            mutant_of(elections.GROUP, "wins-with-less-than-a-majority"),
            (
                "A node that hears nobody can now elect itself.",
                "Commit a write while one node is cut off, and wait for that node's timer.",
            ),
            f"{_LEADS}; isolate 3; write 1 x 1; wait 1s",
            _ALL,
        ),
    ),
    Task(
        "A vote survives a restart",
        "Figure 2, persistent state",
        "A node keeps its vote on disk, and still knows it after a restart.",
        "Get two leaders elected in the same term.",
        "A node that remembers its vote refuses the second candidate, also after a restart.",
        Rule(
            mutant_of(elections.GROUP, "forgets-whom-it-voted-for"),
            (
                "Let nodes 1 and 3 time out together, so that the vote of node 2 decides.",
                (
                    "Restart node 2 between the two requests for its vote. Let the pre-votes pass, "
                    "then delay one request with `hold`."
                ),
            ),
            f"{_RIVALS}; wait 20ms; hold 3 2; wait 20ms; kill 2; restart 2; mend 2 3; wait 100ms",
        ),
    ),
    Task(
        "A majority commits",
        "§5.3",
        "An entry is committed only when more than half of the nodes have stored it.",
        "Two copies of five are now enough. Get a write committed that only a minority has.",
        "The next leader needs a majority of the votes. Only an entry on a majority is sure to be "
        "in the log of one of those voters.",
        Rule(
            mutant_of(commits.GROUP, "commits-with-less-than-a-majority"),
            (
                "While all links work, every entry reaches a majority anyway.",
                "Leave the leader one follower with `partition`, and write before it steps down.",
            ),
            f"{_LEADS}; partition 1,2; write 1 x 1; wait 100ms",
            nodes=5,
        ),
    ),
    Task(
        "Store first, then acknowledge",
        "Figure 2, persistent state",
        "A follower acknowledges an entry only after the entry is on its disk.",
        "Get a write committed that is on one disk only.",
        "The leader counts acknowledgements as copies. A copy that a power cut can erase must not "
        "be counted.",
        Rule(
            mutant_of(logs.GROUP, "acknowledges-before-the-disk"),
            (
                (
                    "Cut one follower off, so that the leader depends on the other. `crash` loses "
                    "what a node has not synced; `kill` does not."
                ),
                "Write, `step` until the follower sends its Ack, and cut its power at once.",
            ),
            f"{_LEADS}; isolate 3; write 1 x 1; step; crash 2; wait 100ms",
        ),
    ),
    Task(
        "Conflicting entries are deleted",
        "§5.3",
        "If a follower's entry has the index of one from the leader but another term, the "
        "follower deletes it and all that follow it.",
        "Get two nodes to disagree about an entry that both take for the leader's.",
        "A follower's entry that conflicts with the leader's was never committed, so deleting it "
        "is safe, and makes the logs equal.",
        Rule(
            mutant_of(logs.GROUP, "keeps-conflicting-entries"),
            (_STRANDED_HINT, "Wait until the others have a new leader, and mend the links."),
            f"{_STRANDED}; heal; wait 500ms",
        ),
    ),
    Task(
        "The consistency check",
        "§5.3",
        "A follower accepts new entries only if the entry before them has the same term in its "
        "log as in the leader's.",
        "Get two logs that end with the same entry but differ before it.",
        "The follower rejects the entries, and the leader goes back to where the logs agree. So "
        "two logs that share an entry share all before it.",
        Rule(
            mutant_of(logs.GROUP, "accepts-entries-without-the-consistency-check"),
            (
                _STRANDED_HINT,
                (
                    "The next leader would simply overwrite that entry. Let the old leader meet "
                    "the leader after the next, whose first entry comes one index later."
                ),
            ),
            f"{_STRANDED}; kill 2; restart 2; kill 3; restart 3; heal; timeout 2; wait 1s",
        ),
    ),
    Task(
        "A follower commits only what matches",
        "Figure 2, AppendEntries, step 5",
        "A follower takes over the leader's commit index only as far as it knows that its log "
        "matches the leader's.",
        "Get two nodes to apply different entries at the same index.",
        "The commit index says how much of the leader's log is committed. It says nothing about "
        "another entry at the same index.",
        Rule(
            mutant_of(commits.GROUP, "commits-beyond-what-is-verified"),
            (
                _STRANDED_HINT,
                (
                    "Let the next leader commit its own entry at that index. Then let the old "
                    "leader hear a heartbeat, which carries the commit index."
                ),
            ),
            f"{_STRANDED}; heal; wait 500ms",
        ),
    ),
    Task(
        "The election restriction",
        "§5.4.1",
        "A node votes only for a candidate whose log is at least as up to date as its own.",
        "Get a leader elected that lacks a committed write.",
        "A committed write is on a majority, and a candidate needs a majority. At least one of "
        "its voters has the write, and refuses a log without it.",
        Rule(mutant_of(elections.GROUP, "votes-for-outdated-logs"), _LAGS_HINTS, _LAGS),
    ),
    Task(
        "A later term beats a longer log",
        "§5.4.1",
        "Of two logs, the one whose last entry has the later term is more up to date. Length "
        "decides only between equal terms.",
        "The longer log now wins. Get a leader elected that lacks a committed entry.",
        "A long log may consist of entries that were never committed. A log that ends in a later "
        "term holds all that was committed before that term.",
        Rule(
            mutant_of(elections.GROUP, "prefers-long-logs-to-new-ones"),
            (
                "A leader that is cut off can make its log long without committing anything.",
                (
                    "Write twice through it, one moment after the other. When the others have a "
                    "new leader, cut that one off, and connect the old leader to the third node."
                ),
            ),
            f"{_LEADS}; isolate 1; write 1 x 1; wait 20ms; write 1 x 2; wait 1s; isolate 3; "
            "mend 1 2; wait 2s",
        ),
    ),
    Task(
        "Older terms are refused",
        "§5.1",
        "A node rejects every request that carries an older term than its own.",
        "Get a follower to delete an entry of the new leader on the word of the old one.",
        "A higher term proves that the sender has been replaced. The follower answers with its "
        "own term and changes nothing.",
        Rule(
            mutant_of(elections.GROUP, "obeys-leaders-of-older-terms"),
            (
                "A message can arrive long after it was sent. `hold` delays a leader's Append.",
                (
                    "Cut the leader's link to one follower, hold its messages to the other, and "
                    "write. Release them just after the next leader's first entry has arrived."
                ),
            ),
            f"{_LEADS}; cut 1 2; hold 1 3; write 1 x 1; {_OUTLASTS_ITS_LEADER}; wait 70ms; "
            "mend 1 3; wait 100ms",
        ),
    ),
    Task(
        "Only the leader's own term counts",
        "§5.4.2 and Figure 8",
        "A leader commits by counting copies only for entries of its own term. Older entries "
        "are committed together with those.",
        "Node 1 leads term 3, and has just copied x=1 of term 1 to a majority. Let it commit "
        "x=1, and then get a leader elected that lacks it.",
        "A log that ends in a later term can still win an election and overwrite an old entry. "
        "Once a majority has an entry of the leader's term, no such log can win.",
        Rule(
            mutant_of(commits.GROUP, "commits-old-terms-by-counting"),
            (
                "Node 5 is down, and its log ends in term 2. Which nodes would vote for it?",
                (
                    "Node 1 must get the Ack of node 3, but node 3 must not get the entry of "
                    "term 3: `hold` works in one direction. Then cut off the nodes that have that "
                    "entry, and restart node 5."
                ),
            ),
            "hold 1 3; wait 40ms; isolate 1; isolate 2; restart 5; wait 2s",
            story=("figure-8", 6),
        ),
    ),
    Task(
        "Joint consensus",
        "§6",
        "While the voters change, every decision needs a majority of the old voters and a "
        "majority of the new ones.",
        "The voters are changing from 1, 2, 3 to 3, 4, 5, and the new ones now decide alone. "
        "Get a decision that a majority of the old voters knows nothing of.",
        "The old and the new voters can have majorities without a common node. While both must "
        "agree, neither can decide alone.",
        Rule(
            mutant_of(membership.GROUP, "decides-with-the-new-majority-alone"),
            (
                "Find a majority of the old voters and one of the new that share no node.",
                "Separate nodes 2 and 3 from the others before the change reaches them.",
            ),
            "partition 2,3; wait 1s",
            story=("membership", 2),
        ),
    ),
    Task(
        "Reads ask the leader",
        "§8",
        "A node does not answer a read from its own state without asking the leader what is "
        "committed.",
        "Read a value that an acknowledged write has already replaced.",
        "Only the leader knows what is committed. A node that cannot reach it lets the read wait.",
        Rule(
            mutant_of(reads.GROUP, "reads-whatever-is-here"),
            (
                "A follower's state can be behind the leader's.",
                "Cut a node off, write at the leader, and then read at that node.",
            ),
            f"{_LEADS}; isolate 3; write 1 x 1; wait 100ms; read 3 x",
            _ALL,
        ),
    ),
    Task(
        "A leader checks that it still leads",
        "§8",
        "Before a leader answers a read, it exchanges heartbeats with a majority.",
        "Get an outdated answer from a leader that has been replaced.",
        "If a majority still follows this leader, no other leader has committed anything. A "
        "replaced leader gets no such majority.",
        Rule(
            mutant_of(reads.GROUP, "reads-without-a-quorum"),
            (
                "A leader that is cut off soon steps down, but a paused one notices nothing.",
                (
                    "Pause the leader and cut it off. Write at its successor, then send the old "
                    "leader a read and wake it."
                ),
            ),
            f"{_LEADS}; pause 1; isolate 1; wait 1s; write 2 x 1; wait 200ms; read 1 x; resume 1",
            _ALL,
        ),
    ),
    Task(
        "A new leader commits before it reads",
        "§8",
        "A new leader answers reads only after it has committed an entry of its own term. "
        "Until then it does not know which of its entries are committed.",
        "Get a new leader to answer a read without an acknowledged write.",
        "The leader's log holds every committed entry. Committing an entry of its own term "
        "commits all of them, so the read then sees them.",
        Rule(
            mutant_of(reads.GROUP, "reads-before-its-term-is-committed"),
            (
                (
                    "Followers learn of a commit later than the client does. Cut the leader off as "
                    "soon as it has answered a write."
                ),
                (
                    "Read at the next leader in the moment of its election. Its first commit takes "
                    "longer if its follower has missed the write."
                ),
            ),
            f"{_LEADS}; cut 1 3; write 1 x 1; wait 30ms; isolate 1; {_OUTLASTS_ITS_LEADER}; "
            "wait 60ms; read 2 x; wait 200ms",
        ),
    ),
    Task(
        "A repeated request counts once",
        "§8",
        "Requests carry serial numbers, and a request that is sent again is not applied again.",
        "Get one write applied twice.",
        "A sender that gets no answer cannot know whether its request arrived, so it must send it "
        "again. The number lets the cluster recognise it.",
        Rule(
            mutant_of(replicas.GROUP, "applies-resent-batches-again"),
            (
                (
                    "A follower passes a write on to the leader, and sends it again to the next "
                    "leader if it has not seen it in the log."
                ),
                (
                    "Hold the leader's messages to a follower, and write through that follower. "
                    "Kill the leader once the write is committed."
                ),
            ),
            f"{_LEADS}; hold 1 2; write 2 x 1; wait 50ms; kill 1; wait 1s",
        ),
    ),
)

RULES = (
    *(task.rule for task in TASKS),
    Rule(
        mutant_of(paxos.GROUP, "paxos-shares-ballots"),
        _RIVALS_HINTS,
        f"{_RIVALS}; wait 200ms",
        _PAXOS,
    ),
    Rule(mutant_of(paxos.GROUP, "paxos-ignores-accepted-values"), _LAGS_HINTS, _LAGS, _PAXOS),
    Rule(
        mutant_of(paxos.GROUP, "paxos-accepts-below-its-promise"),
        (
            (
                "Let two nodes compete. Hold the first Accept until its receiver has promised "
                "a higher ballot."
            ),
        ),
        f"{_RIVALS}; wait 20ms; hold 3 2; wait 20ms; hold 1 2; wait 20ms; mend 2 3; wait 5ms; "
        "step; step; hold 3 2; mend 1 2; wait 100ms",
        _PAXOS,
    ),
    Rule(
        mutant_of(zab.GROUP, "zab-promises-an-epoch-twice"),
        _RIVALS_HINTS,
        f"{_RIVALS}; wait 200ms",
        _ZAB,
    ),
    Rule(mutant_of(zab.GROUP, "zab-keeps-its-own-history"), _LAGS_HINTS, _LAGS, _ZAB),
)


def rule_of(mutant: Mutant | None) -> Rule | None:
    """The rule that this mutant removes, if it has hints and a solution."""
    return next((rule for rule in RULES if rule.mutant == mutant), None)


def task_number(setup: dict[str, Any]) -> int | None:
    """The number, from 1, of the task that a ``Playground.setup`` poses with any seed."""
    for number, task in enumerate(TASKS, 1):
        if task.rule.setup().items() <= setup.items():
            return number
    return None


def next_task(number: int, solved: Collection[int]) -> int | None:
    """The first unsolved task after this one; the first task follows the last."""
    following = (*range(number + 1, len(TASKS) + 1), *range(1, number))
    return next((each for each in following if each not in solved), None)
