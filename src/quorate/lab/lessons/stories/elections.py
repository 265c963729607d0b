"""Stories about Raft's elections: a normal one, a split vote, and FLP's adversary."""

from quorate.lab.lessons.scripted_run import (
    FIRST_MS,
    SECOND_MS,
    THIRD_MS,
    ScriptedRun,
    scenario_for,
)
from quorate.lab.lessons.story import Breach, Script, Step, Story, mutant_of, skip
from quorate.lab.mutants import elections
from quorate.lab.mutants.timing import FIXED_TIMEOUTS


def _election(run: ScriptedRun) -> Script:
    one, two, three = run.start({1: FIRST_MS, 2: SECOND_MS, 3: THIRD_MS})
    run.wait(100)
    yield Step(
        "Three nodes start as followers, without a leader.",
        "Each has an election timer of a different length, and waits to hear from a leader.",
        lambda: run.in_role("follower") == [1, 2, 3],
    )
    yield Step(
        "Node 1's timer expires first, and it asks whether it could win.",
        "This pre-vote changes nothing, so a node that cannot win does not disturb the others.",
        lambda: one.role == "pre-candidate" and one.epoch == 0,
    )
    yield Step(
        "Node 1 starts term 1 as a candidate and votes for itself.",
        "A term is a numbered period with at most one leader, and every election starts a new one.",
        lambda: one.role == "candidate" and (one.epoch, one.vote) == (1, 1),
    )
    yield Step(
        "Nodes 2 and 3 vote for node 1.",
        "A node has one vote per term, and writes it to disk before it answers.",
        lambda: two.vote == three.vote == 1,
    )
    yield Step(
        "Node 1 has a majority of the votes and becomes leader.",
        "Any two majorities share a node, so no other candidate can win term 1.",
        lambda: run.leads(1, epoch=1),
    )
    run.wait(THIRD_MS)
    yield Step(
        "The leader sends heartbeats.",
        "Each one restarts the followers' timers, so no election starts while the leader is heard.",
        lambda: run.arrived("beat", sender=1) > 4 and run.in_role("follower") == [2, 3],
    )
    run.act("crash", 1)
    run.wait(100)
    yield Step(
        "Node 1 loses power, and the heartbeats stop.",
        "The followers cannot tell a dead leader from a slow one, so they wait for their timers.",
        lambda: one.role == "down" and two.leader == three.leader == 1,
    )
    yield Step(
        "Node 2 times out, passes its pre-vote and starts term 2.",
        "In a new term, every node may vote again.",
        lambda: two.role == "candidate" and two.epoch == 2,
    )
    yield Step(
        "Node 2 wins with its own vote and that of node 3.",
        "Two of three are a majority, so the cluster survives the loss of any one node.",
        lambda: run.leads(2, epoch=2) and three.vote == 2,
    )
    run.wait(50)
    run.act("restart", 1)
    yield Step(
        "Node 1 restarts, sees term 2 and follows node 2.",
        "The higher term wins, so an old leader cannot take its role back without an election.",
        lambda: (one.epoch, one.leader) == (2, 2) and one.log == two.log,
    )


def _votes_twice(run: ScriptedRun) -> Script:
    _, two, _ = run.start({1: FIRST_MS, 3: FIRST_MS})
    yield Step(
        "Nodes 1 and 3 time out together, and both start term 1.",
        "Each has its own vote, so node 2 decides.",
        lambda: run.in_role("candidate") == [1, 3],
    )
    yield Step(
        "Node 2 votes for both.",
        "It should have refused the second request.",
        lambda: run.sent("vote", sender=2, granted=True) == 2 and two.epoch == 1,
    )
    yield Breach(
        "Term 1 has two leaders.",
        "They can now write different entries with the same index and term.",
        "election safety",
        lambda: run.leads(1, epoch=1) and run.leads(3, epoch=1),
    )


def _split_vote(run: ScriptedRun) -> Script:
    _, two, three, four, five = run.start({1: FIRST_MS, 3: SECOND_MS, 4: SECOND_MS}, first=1)
    yield Step(
        "Node 1 leads five nodes in term 1.",
        "Its successor will need three votes, however many nodes are running.",
        lambda: run.leads(1, epoch=1) and run.committed(1) == [1, 2, 3, 4, 5],
    )
    run.until(lambda: run.arrived("beat", sender=1) >= 12)
    run.act("crash", 1)
    run.wait(100)
    yield Step(
        "Node 1 loses power just after a heartbeat.",
        "That heartbeat restarted the timers of all four followers at the same moment.",
        lambda: run.in_role("follower") == [2, 3, 4, 5],
    )
    yield Step(
        "Nodes 3 and 4 happen to have equal timeouts, and start their pre-votes together.",
        "A pre-vote promises nothing, so both can pass.",
        lambda: run.in_role("pre-candidate") == [3, 4],
    )
    run.timeouts_ms = {3: THIRD_MS, 4: FIRST_MS}
    yield Step(
        "Both start term 2 and vote for themselves.",
        "Each needs the votes of both node 2 and node 5.",
        lambda: (three.epoch, three.vote, four.epoch, four.vote) == (2, 3, 2, 4),
    )
    run.hold((3, 5), (4, 2))
    yield Step(
        "Node 2 hears node 3 first, and node 5 hears node 4 first.",
        "Each gives its only vote of term 2 to the first candidate that asks.",
        lambda: (two.vote, five.vote) == (3, 4),
    )
    run.release()
    yield Step(
        "The other requests are refused: the vote is split two to two.",
        "Term 2 will never have a leader, which costs time but no data.",
        lambda: run.arrived("vote", epoch=2, granted=False) == 4 and not run.in_role("leader"),
    )
    run.wait(100)
    yield Step(
        "Both candidates wait, now with different timeouts.",
        "A node draws a new random timeout for every election, so a tie rarely repeats.",
        lambda: run.in_role("candidate") == [3, 4] and four.due_us + 100_000 < three.due_us,
    )
    yield Step(
        "Node 4 times out well before node 3, and starts term 3 alone.",
        "Its requests arrive before any other timer expires.",
        lambda: (four.role, four.epoch, three.epoch) == ("candidate", 3, 2),
    )
    yield Step(
        "Nodes 2, 3 and 5 vote for node 4.",
        "Node 3 gives up its own campaign when it sees the higher term.",
        lambda: all((node.epoch, node.vote) == (3, 4) for node in (two, three, five)),
    )
    yield Step(
        "Node 4 leads term 3.",
        "The split cost one more timeout, as in the paper; by default quorate retries sooner.",
        lambda: run.leads(4, epoch=3) and run.committed(2) == [2, 3, 4, 5],
    )


def _never_elects(run: ScriptedRun) -> Script:
    skip(run, _split_vote(run), steps=2)

    def is_split(epoch: int) -> bool:
        return all((run.nodes[n].epoch, run.nodes[n].vote) == (epoch, n) for n in (2, 3, 4, 5))

    yield Step(
        "After the leader's crash, all four followers time out together.",
        "Each starts term 2 and votes for itself.",
        lambda: is_split(2),
    )
    yield Step(
        "They wait equally long, and split term 3 the same way.",
        "Nothing makes one of them the first.",
        lambda: is_split(3),
    )
    run.until(lambda: is_split(8))
    run.check_liveness()
    yield Breach(
        "Term 8 begins, and there is still no leader.",
        "Four healthy nodes on a healthy network cannot commit a write.",
        "replicas come to agree",
        lambda: not any(run.sent("append", epoch=epoch) for epoch in range(2, 9)),
    )


def _campaign_unheard(run: ScriptedRun, candidate: int, epoch: int) -> None:
    """Let a node start this epoch, hold all messages to it, and let the next node follow soon."""
    run.timeouts_ms = {candidate: SECOND_MS, candidate % 3 + 1: FIRST_MS}
    run.until(lambda: run.nodes[candidate].epoch == epoch)
    run.hold(*((other, candidate) for other in run.nodes if other != candidate))


def _release_when_too_late(run: ScriptedRun, candidate: int) -> None:
    run.until(lambda: run.nodes[candidate].role != "candidate")
    run.release(*((other, candidate) for other in run.nodes if other != candidate))


def _flp(run: ScriptedRun) -> Script:
    one, two, three = run.start({1: FIRST_MS})
    run.wait(100)
    write = run.ask(1, "write x 1")
    yield Step(
        "A client asks three healthy nodes to write x=1.",
        "An adversary decides when timers expire and messages arrive, but may not drop anything.",
        lambda: write.is_waiting and run.in_role("follower") == [1, 2, 3],
    )
    _campaign_unheard(run, 1, epoch=1)
    yield Step(
        "Node 1 starts term 1, and both others vote for it.",
        "Either vote would make it leader.",
        lambda: run.sent("vote", to=1, granted=True) == 2,
    )
    run.wait(150)
    yield Step(
        "The adversary delays both votes.",
        "To nodes 2 and 3, this looks exactly as if node 1 had crashed.",
        lambda: one.role == "candidate" and not run.arrived("vote"),
    )
    _campaign_unheard(run, 2, epoch=2)
    yield Step(
        "Node 2 times out and starts term 2.",
        "It has to: a protocol that waited for node 1 forever would not survive a real crash.",
        lambda: two.role == "candidate",
    )
    _release_when_too_late(run, 1)
    yield Step(
        "The votes of term 1 arrive after node 1 has given up.",
        "Nothing was lost, but they no longer count.",
        lambda: run.arrived("vote", epoch=1, granted=True) == 2 and one.role == "follower",
    )
    _campaign_unheard(run, 3, epoch=3)
    yield Step(
        "The adversary does the same to node 2, and node 3 starts term 3.",
        "The cluster is where it was, two terms later.",
        lambda: three.role == "candidate" and not run.arrived("vote", epoch=2),
    )
    _release_when_too_late(run, 2)
    for candidate, previous in ((1, 3), (2, 1), (3, 2)):
        _campaign_unheard(run, candidate, epoch=3 + candidate)
        _release_when_too_late(run, previous)
    yield Step(
        "Six terms have started without a leader, a crash or a lost message.",
        "Fischer, Lynch and Paterson proved that every deterministic consensus protocol that "
        "tolerates a crash has such a run without end.",
        lambda: three.epoch == 6 and not run.sent("append") and not run.lost(),
    )
    run.wait(60)
    yield Step(
        "The client still waits, and all logs are empty.",
        "Delays prevent a decision (liveness), but cannot cause a wrong one (safety).",
        lambda: write.is_waiting and one.log == two.log == three.log == [],
    )
    run.release()
    yield Step(
        "The adversary lets the votes through in time, and node 3 becomes leader.",
        "Raft needs only a period in which messages are faster than timeouts: partial synchrony.",
        lambda: run.leads(3, epoch=6),
    )
    yield Step(
        "The write is committed and acknowledged.",
        "Real networks do not aim their delays, so such a period comes soon.",
        lambda: write.answer == "ok",
    )


def _decides_alone(run: ScriptedRun) -> Script:
    run.start({1: FIRST_MS, 2: SECOND_MS})
    run.hold((1, 2), (1, 3))
    yield Step(
        "Node 1 does not wait for a majority, and leads term 1 with its own vote.",
        "No delay can stop this election.",
        lambda: run.leads(1, epoch=1) and not run.arrived("vote"),
    )
    run.wait(60)
    yield Step(
        "The adversary delays node 1's messages.",
        "Node 2 has heard of no election, and its timer keeps running.",
        lambda: run.sent("append", to=2) > 0 and run.nodes[2].epoch == 0,
    )
    yield Breach(
        "Node 2 also becomes leader of term 1.",
        "This election always ends, but it has given up agreement.",
        "election safety",
        lambda: run.leads(2, epoch=1),
    )


ELECTION = Story(
    "election",
    "Terms, votes and heartbeats: how a leader is elected",
    _election,
    mutant_of(elections.GROUP, "votes-for-everybody"),
    _votes_twice,
)
SPLIT_VOTE = Story(
    "split-vote",
    "Two candidates tie, and random timeouts break the tie",
    _split_vote,
    FIXED_TIMEOUTS,
    _never_elects,
    scenario_for(5),
)
FLP = Story(
    "flp",
    "FLP: delays alone can prevent every decision",
    _flp,
    mutant_of(elections.GROUP, "wins-with-less-than-a-majority"),
    _decides_alone,
    point="TH-2",
)
