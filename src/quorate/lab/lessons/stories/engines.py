"""Stories about the other engines: Multi-Paxos, its duelling proposers, and ZAB."""

from quorate.lab.lessons.scripted_run import FIRST_MS, SECOND_MS, ScriptedRun, scenario_for
from quorate.lab.lessons.story import Breach, Script, Step, Story, mutant_of, skip
from quorate.lab.mutants import paxos, zab


def _commit_without_node_2(run: ScriptedRun) -> None:
    """Node 1 commits x=2 with node 3, and is cut off before it can announce that."""
    run.partition([1], [2])
    run.write(1, "x 2")
    run.partition([1], [3])


def _paxos(run: ScriptedRun) -> Script:
    one, two, three = run.start({1: FIRST_MS, 2: SECOND_MS})
    yield Step(
        "Node 1 times out and begins phase 1: it sends Prepare for ballot 1.",
        "Each node has its own ballots (here 1, 4, 7 and so on), so two never use the same one.",
        lambda: one.epoch == 1 and run.sent("Prepare", sender=1) == 2,
    )
    yield Step(
        "Nodes 2 and 3 promise to accept nothing below ballot 1.",
        "A promise also reports what the acceptor has accepted so far, which is nothing.",
        lambda: run.sent("Promise", to=1) == 2 and two.log == three.log == [],
    )
    yield Step(
        "With promises from a majority, node 1 leads.",
        "Each slot of the log is a separate decision, but one Prepare covers all of them.",
        lambda: run.leads(1, epoch=1),
    )
    run.until(lambda: run.committed(1) == [1, 2, 3])
    write = run.ask(1, "write x 1")
    yield Step(
        "In phase 2, node 1 sends Accept with x=1 for slot 2.",
        "The others accept it, because they have promised no higher ballot.",
        lambda: run.holders(2, epoch=1) == [1, 2, 3],
    )
    yield Step(
        "A majority has accepted x=1, so it is chosen.",
        "While the leader stays, a write needs only phase 2: one round trip, as in Raft.",
        lambda: write.answer == "ok" and run.committed(2) == [1, 2, 3] and run.sent("Prepare") == 2,
    )
    _commit_without_node_2(run)
    run.act("crash", 1)
    run.wait(50)
    yield Step(
        "Nodes 1 and 3 accept x=2; node 1 acknowledges it and crashes.",
        "The value is chosen, but no running node knows that.",
        lambda: run.holders(3, epoch=1) == [1, 3] and not run.committed(3),
    )
    run.act("heal")
    yield Step(
        "Node 2, which lacks x=2, sends Prepare for ballot 2.",
        "Raft would refuse this candidate; Paxos lets it lead and fetch what it lacks.",
        lambda: run.sent("Prepare", sender=2) > 0 and (two.epoch, len(two.log)) == (2, 2),
    )
    yield Step(
        "Node 3 promises, and reports a value in slot 3.",
        "Any two majorities overlap, so at least one promise reports each chosen value.",
        lambda: run.arrived("Promise", sender=3, to=2) > 0 and run.sent("Fetch", to=3) > 0,
    )
    yield Step(
        "Node 2 fetches x=2 and proposes it again in ballot 2, followed by a no-op.",
        "For each slot, a leader must propose the reported value with the highest ballot.",
        lambda: run.leads(2, epoch=2) and two.log == [1, 1, 1, 2],
    )
    run.until(lambda: run.committed(4) == [2, 3])
    read = run.ask(2, "read x")
    yield Step(
        "Slot 3 is chosen a second time, and a read returns 2.",
        "A slot can be chosen in many ballots, but always with the same value.",
        lambda: read.answer == "2",
    )


def _ignores_promises(run: ScriptedRun) -> Script:
    skip(run, _paxos(run), steps=7)
    yield Step(
        "As before, x=2 is chosen, and node 3 reports it in its promise.",
        "But this node 2 only counts the promises.",
        lambda: run.sent("Promise", sender=3, to=2) > 0 and run.holders(3, epoch=1) == [1, 3],
    )
    yield Breach(
        "Node 2 proposes a no-op for slot 3.",
        "Node 3 would accept it, and the acknowledged x=2 would be lost.",
        "leader completeness",
        lambda: run.nodes[2].log == [1, 1, 2],
    )


def _prepare_only(run: ScriptedRun, proposer: int, ballot: int) -> None:
    """Let a proposer get node 2's promise, and hold what it sends afterwards."""
    run.until(lambda: run.nodes[2].epoch == ballot, f"ballot {ballot}")
    run.hold((proposer, 2))
    run.until(lambda: run.leads(proposer, epoch=ballot))


def _duel(run: ScriptedRun) -> Script:
    one, two, three = run.start({1: FIRST_MS, 3: SECOND_MS})
    run.partition([1], [3])
    run.wait(100)
    write = run.ask(1, "write x 1")
    yield Step(
        "A client waits for a write, and nodes 1 and 3 cannot hear each other.",
        "Both will propose, and each needs node 2 for a majority.",
        lambda: write.is_waiting and not run.in_role("leader"),
    )
    _prepare_only(run, 1, ballot=1)
    yield Step(
        "Node 1 gets node 2's promise for ballot 1, and sends Accept for slot 1.",
        "The network delays this Accept.",
        lambda: run.sent("Accept", sender=1, to=2) > 0,
    )
    _prepare_only(run, 3, ballot=3)
    yield Step(
        "Meanwhile, node 3 gets node 2's promise for ballot 3.",
        "Node 2 reports that it has accepted nothing, so node 3 may propose what it likes.",
        lambda: two.log == [] and three.log == [3],
    )
    run.release((1, 2))
    yield Step(
        "Node 1's Accept arrives, and node 2 refuses it.",
        "Its report to node 3 must stay true, so it accepts nothing below ballot 3.",
        lambda: run.arrived("Accept", sender=1) > 0 and one.epoch == 3 and two.log == [],
    )
    _prepare_only(run, 1, ballot=4)
    yield Step(
        "Node 1 tries again and gets a promise for ballot 4.",
        "This time it is node 3's Accept that is still on its way.",
        lambda: run.sent("Accept", sender=3) > 0 and not run.arrived("Accept", sender=3),
    )
    run.release((3, 2))
    yield Step(
        "Node 2 refuses node 3's Accept.",
        "Each proposer's phase 1 has now made the other's phase 2 fail.",
        lambda: run.arrived("Accept", sender=3) > 0 and three.epoch == 4 and two.log == [],
    )
    _prepare_only(run, 3, ballot=6)
    run.release((1, 2))
    yield Step(
        "Node 3 prepares ballot 6, and node 1 is refused again.",
        "This can go on forever, although both proposers reach a majority.",
        lambda: one.epoch == 6 and two.log == [],
    )
    run.wait(100)
    yield Step(
        "After four ballots, nothing is chosen.",
        "Paxos is safe with any number of proposers, but sure to make progress only with one.",
        lambda: two.log == [] and not run.committed(1) and write.is_waiting,
    )
    yield Step(
        "Node 1 prepares ballot 7, and its Accept arrives before node 3 tries again.",
        "Random timeouts, much longer than both phases, make this the usual case.",
        lambda: run.leads(1, epoch=7) and two.log == one.log,
    )
    run.act("heal")
    yield Step(
        "The network heals, node 3 follows node 1, and x=1 is chosen.",
        "From now on, heartbeats keep the others from proposing.",
        lambda: write.answer == "ok" and three.leader == 1 and three.log == one.log,
    )


def _breaks_its_promise(run: ScriptedRun) -> Script:
    skip(run, _duel(run), steps=3)
    run.release((1, 2))
    yield Step(
        "Node 2 has promised ballot 3, yet accepts node 1's late proposal of ballot 1.",
        "Node 3 still relies on the report that node 2 has accepted nothing.",
        lambda: run.holders(1, epoch=1) == [1, 2] and run.leads(3, epoch=3),
    )
    yield Breach(
        "Node 1's entry is chosen for slot 1.",
        "Node 3's Accept is on its way, and would have another entry chosen for the same slot.",
        "later leaders have it",
        lambda: run.committed(1) == [1] and run.holders(1, epoch=3) == [3],
    )


def _zab(run: ScriptedRun) -> Script:
    one, two, three = run.start({1: FIRST_MS, 2: SECOND_MS})
    run.until(lambda: run.committed(1) == [1, 2, 3])
    run.write(1, "x 1")
    yield Step(
        "Node 1 leads epoch 1 and broadcasts x=1: PROPOSAL, ACK, COMMIT.",
        "ZAB is ZooKeeper's protocol, and broadcast is the last of its three phases.",
        lambda: run.committed(2) == [1, 2, 3] and run.arrived("Proposal") > 0,
    )
    _commit_without_node_2(run)
    yield Step(
        "Nodes 1 and 3 store x=2, and node 1 acknowledges it.",
        "Node 2 misses the proposal, and node 3 will miss the COMMIT.",
        lambda: run.holders(3, epoch=1) == [1, 3] and run.committed(3) == [1],
    )
    write = run.ask(1, "write x 3")
    run.wait(30)
    run.act("crash", 1)
    run.wait(30)
    yield Step(
        "Node 1 stores x=3 on its own disk only, and crashes.",
        "All three histories now differ, and the next leader must keep x=2.",
        lambda: [len(node.log) for node in (one, two, three)] == [4, 2, 3] and three.commit == 2,
    )
    run.act("heal")
    yield Step(
        "Discovery: node 2 proposes epoch 2 with NEWEPOCH.",
        "It has asked a majority for their epochs, and taken a higher one.",
        lambda: run.sent("NewEpoch", sender=2) > 0 and two.epoch == 2,
    )
    yield Step(
        "Node 3 promises epoch 2 and reports its history.",
        "From now on it refuses proposals of epoch 1, so the old leader has no majority.",
        lambda: run.sent("AckEpoch", sender=3, to=2) > 0 and three.epoch == 2,
    )
    yield Step(
        "Node 2 takes over node 3's history, the most recent in its majority.",
        "Paxos decides slot by slot; ZAB takes one whole history, which keeps a leader's order.",
        lambda: two.log == three.log,
    )
    yield Step(
        "Synchronisation: node 2 proposes this history with NEWLEADER.",
        "A follower stores the history, records that it belongs to epoch 2, and acknowledges.",
        lambda: run.sent("AckNewLeader", sender=3, to=2) > 0 and two.commit == 2,
    )
    yield Step(
        "A majority has acknowledged, and the whole history is committed.",
        "Raft needs a new entry for this, while ZAB stores the epoch beside the log.",
        lambda: run.committed(3) == [2, 3] and two.log == [1, 1, 1],
    )
    run.act("restart", 1)
    yield Step(
        "Node 1 returns, synchronises and drops x=3.",
        "That proposal was never acknowledged, and must not turn up after those of epoch 2.",
        lambda: one.log == two.log and write.answer is None,
    )
    run.write(2, "y 1")
    yield Step(
        "Broadcast: node 2 commits y=1 on all three nodes.",
        "A leader proposes only after it has applied all earlier epochs: primary integrity.",
        lambda: run.committed(4) == run.holders(4, epoch=2) == [1, 2, 3],
    )


def _keeps_its_history(run: ScriptedRun) -> Script:
    skip(run, _zab(run), steps=5)
    yield Step(
        "As before, node 3 reports a history with the acknowledged x=2.",
        "But this node 2 does not compare histories.",
        lambda: run.holders(3, epoch=1) == [1, 3],
    )
    yield Breach(
        "Node 2 leads epoch 2 with its own history.",
        "Synchronisation would now delete x=2 from the other nodes.",
        "leader completeness",
        lambda: run.leads(2, epoch=2) and run.nodes[2].log == [1, 1],
    )


PAXOS = Story(
    "paxos",
    "Multi-Paxos: prepare, accept, and a value that outlives its leader",
    _paxos,
    mutant_of(paxos.GROUP, "paxos-ignores-accepted-values"),
    _ignores_promises,
    scenario_for(3, engine="paxos"),
)
DUEL = Story(
    "duel",
    "Two Paxos proposers keep each other from deciding",
    _duel,
    mutant_of(paxos.GROUP, "paxos-accepts-below-its-promise"),
    _breaks_its_promise,
    scenario_for(3, engine="paxos"),
)
ZAB = Story(
    "zab",
    "ZAB: discovery, synchronisation and broadcast",
    _zab,
    mutant_of(zab.GROUP, "zab-keeps-its-own-history"),
    _keeps_its_history,
    scenario_for(3, engine="zab"),
)
