"""Stories about Raft's log: repair, the commit rule of Figure 8, and a membership change."""

from quorate.lab.lessons.scripted_run import (
    FIRST_MS,
    SECOND_MS,
    THIRD_MS,
    ScriptedRun,
    scenario_for,
)
from quorate.lab.lessons.story import Breach, Script, Step, Story, mutant_of, skip
from quorate.lab.mutants import commits, logs, membership


def _log_repair(run: ScriptedRun) -> Script:
    one, two, three = run.start({1: FIRST_MS, 2: SECOND_MS, 3: THIRD_MS})
    run.write(1, "x 1")
    yield Step(
        "Node 1 leads term 1, and all three logs end with x=1.",
        "Every entry has an index, and the term of the leader that created it.",
        lambda: run.leads(1, epoch=1) and run.committed(2) == [1, 2, 3],
    )
    run.partition([1], [2, 3])
    writes = []
    for value in (2, 3):
        writes.append(run.ask(1, f"write x {value}"))
        run.wait(20)
    yield Step(
        "Node 1 is cut off, and appends x=2 and x=3 to its own log only.",
        "Without a majority they are not committed, and their clients get no answer.",
        lambda: one.log == [1, 1, 1, 1] and one.commit == 2 and all(w.is_waiting for w in writes),
    )
    run.act("crash", 1)
    run.act("heal")
    yield Step(
        "Node 1 loses power, and node 2 wins term 2.",
        "A new leader begins with an empty entry, here at index 3.",
        lambda: run.leads(2, epoch=2) and two.log == [1, 1, 2],
    )
    run.write(2, "y 1")
    yield Step(
        "Nodes 2 and 3 commit y=1 at index 4.",
        "The logs now conflict: node 1 has other entries at indexes 3 and 4.",
        lambda: run.committed(4) == [2, 3] and one.log[2:] == [1, 1],
    )
    run.act("crash", 2)
    run.act("restart", 1)
    yield Step(
        "Node 2 fails; node 1 restarts and wants to lead, but node 3 refuses.",
        "Node 1's log ends in an older term than node 3's, so it may lack committed entries.",
        lambda: run.arrived("prevote", sender=3, to=1, granted=False) > 0,
    )
    yield Step(
        "Node 3 wins term 3 and sends its entry 5.",
        "The message also names the entry before it: index 4, term 2.",
        lambda: run.leads(3, epoch=3) and three.log == [1, 1, 2, 2, 3],
    )
    yield Step(
        "Node 1 rejects it, because its own entry 4 is of term 1.",
        "This consistency check ensures that logs which share an entry share all before it.",
        lambda: run.sent("differs", sender=1) > 0 and one.log == [1, 1, 1, 1],
    )
    yield Step(
        "Node 3 goes back to its last entry of term 1, and sends everything after it.",
        "The rejection named the conflicting term, so the leader need not try each index.",
        lambda: run.arrived("differs", to=3) > 0 and run.sent("append", sender=3, to=1) > 1,
    )
    yield Step(
        "Node 1 replaces x=2 and x=3 with the leader's entries.",
        "No client was told that these writes had succeeded, so no promise is broken.",
        lambda: one.log == three.log and not any(w.answer == "ok" for w in writes),
    )
    run.act("restart", 2)
    yield Step(
        "Node 2 returns, and all three logs are equal and committed.",
        "Repair goes one way only: a leader never deletes entries from its own log.",
        lambda: run.committed(5) == [1, 2, 3],
    )


def _appends_anywhere(run: ScriptedRun) -> Script:
    skip(run, _log_repair(run), steps=6)
    yield Step(
        "As before, node 3 leads term 3 and sends its entry 5.",
        "Node 1 still has x=2 and x=3, which were never committed.",
        lambda: run.nodes[1].log == [1, 1, 1, 1],
    )
    yield Breach(
        "Node 1 appends entry 5 after its own entries 3 and 4.",
        "The logs end alike but differ inside: node 1 takes x=3 for committed and lacks y=1.",
        "log matching",
        lambda: run.nodes[1].log == [1, 1, 1, 1, 3] and run.nodes[1].commit == 4,
    )


def _figure_8(run: ScriptedRun) -> Script:
    one, two, three, four, five = run.start({1: FIRST_MS, 5: SECOND_MS})
    yield Step(
        "Node 1 leads five nodes in term 1.",
        "This run follows Figure 8 of the Raft paper: is an entry safe once a majority has it?",
        lambda: run.leads(1, epoch=1) and run.committed(1) == [1, 2, 3, 4, 5],
    )
    run.partition([1], [3, 4, 5])
    write = run.ask(1, "write x 1")
    yield Step(
        "Node 1 appends x=1 at index 2, and reaches only node 2.",
        "Two copies of five do not commit it.",
        lambda: run.holders(2, epoch=1) == [1, 2] and one.commit == 1,
    )
    run.act("crash", 1)
    run.act("heal")
    yield Step(
        "Node 1 crashes, and node 5 wins term 2 with the votes of nodes 3 and 4.",
        "None of them has x=1, so node 5 puts its own first entry at index 2.",
        lambda: run.leads(5, epoch=2) and three.vote == four.vote == 5 and five.log == [1, 2],
    )
    run.partition([5], [1, 2, 3, 4])
    run.wait(40)
    run.act("crash", 5)
    yield Step(
        "Node 5 crashes before its entry reaches any other node.",
        "Index 2 now holds an entry of term 1 on two disks, and one of term 2 on another.",
        lambda: run.holders(2, epoch=2) == [5],
    )
    run.act("heal")
    run.partition([1], [4])
    run.act("restart", 1)
    yield Step(
        "Node 1 restarts and wins term 3 with the votes of nodes 2 and 3.",
        "It appends an entry of term 3, and resumes copying x=1, which keeps its term 1.",
        lambda: run.leads(1, epoch=3) and two.vote == three.vote == 1 and one.log == [1, 1, 3],
    )
    yield Step(
        "x=1 reaches node 3, so a majority has it.",
        "The entry of term 3 does not get that far.",
        lambda: run.holders(2, epoch=1) == [1, 2, 3] and len(three.log) == 2,
    )
    run.act("cut", 1, 3)
    yield Step(
        "Node 1 knows of three copies, and still does not commit x=1.",
        "A leader counts copies only for entries of its own term; older ones commit with those.",
        lambda: run.arrived("has", sender=3, epoch=3) > 0 and one.commit < 2,
    )
    _bring_back_node_5(run)
    yield Step(
        "Node 1 crashes again, and node 5 returns and wins term 4.",
        "Node 3 votes for it, because a log that ends in term 2 beats one that ends in term 1.",
        lambda: run.leads(5, epoch=4) and three.vote == 5,
    )
    yield Step(
        "Node 5 overwrites x=1, although a majority had stored it.",
        "That is harmless only because no node applied it and no client was told of success.",
        lambda: run.holders(2, epoch=2) == [2, 3, 4, 5] and write.answer != "ok",
    )
    run.act("restart", 1)
    yield Step(
        "Node 5 commits its entry of term 4, and with it index 2.",
        "Had node 1's entry of term 3 reached a majority, node 5 could not have won.",
        lambda: run.committed(3) == [1, 2, 3, 4, 5] and one.log == [1, 2, 4],
    )


def _bring_back_node_5(run: ScriptedRun) -> None:
    run.wait(20)
    run.act("crash", 1)
    run.act("heal")
    run.act("restart", 5)


def _counts_old_entries(run: ScriptedRun) -> Script:
    skip(run, _figure_8(run), steps=6)
    run.act("cut", 1, 3)
    yield Step(
        "Node 1, leader of term 3, counts three copies of x=1 and commits it.",
        "From now on, clients may read x=1.",
        lambda: run.nodes[1].commit == 2,
    )
    _bring_back_node_5(run)
    yield Step(
        "Node 1 crashes, and node 3 votes for node 5 as before.",
        "Nothing in its log says that x=1 is committed.",
        lambda: (run.nodes[3].epoch, run.nodes[3].vote) == (4, 5),
    )
    yield Breach(
        "Node 5 leads without x=1.",
        "It is about to overwrite a committed write.",
        "leader completeness",
        lambda: run.leads(5, epoch=4) and 5 not in run.holders(2, epoch=1),
    )


def _membership(run: ScriptedRun) -> Script:
    one, two, three, four, five = run.start({1: FIRST_MS, 2: THIRD_MS, 4: SECOND_MS})
    yield Step(
        "Nodes 1, 2 and 3 are the voters, and nodes 4 and 5 are to replace 1 and 2.",
        "Nodes cannot all switch at once, and an old and a new majority need not overlap.",
        lambda: run.leads(1, epoch=1) and run.committed(1) == [1, 2, 3],
    )
    run.act("replace-members", (1, 2), (4, 5))
    yield Step(
        "The leader logs the plan, and nodes 4 and 5 copy the log.",
        "They do not vote yet, so they cannot delay a commit while they catch up.",
        lambda: four.log == five.log == [1, 1] and run.members(1).voters == (1, 2, 3),
    )
    yield Step(
        "The leader appends the joint configuration.",
        "A node that has this entry needs two majorities: one of 1, 2, 3 and one of 3, 4, 5.",
        lambda: run.members(1).is_joint,
    )
    run.partition([1, 4, 5], [2, 3])
    run.until(lambda: run.members(4).is_joint and run.members(5).is_joint)
    run.act("crash", 1)
    run.wait(40)
    yield Step(
        "The network splits and node 1 fails; the entry has reached only nodes 4 and 5.",
        "Nodes 2 and 3 are a majority of the old voters, and nodes 4 and 5 of the new ones.",
        lambda: one.role == "down" and run.holders(3, epoch=1) == [1, 4, 5],
    )
    yield Step(
        "Node 4 has the support of node 5, but cannot win.",
        "The joint configuration also requires a majority of the old voters.",
        lambda: run.arrived("prevote", to=4, granted=True) > 0 and four.role == "pre-candidate",
    )
    yield Step(
        "Node 2 wins term 2 under the old configuration.",
        "It is the only leader, because every winner so far needs a majority of the old voters.",
        lambda: run.leads(2, epoch=2) and run.in_role("leader") == [2],
    )
    run.act("heal")
    yield Step(
        "The network heals, and node 2 resumes the change with a joint entry of its own.",
        "It found the plan in its log, and has overwritten the uncommitted first attempt.",
        lambda: run.members(2).is_joint and run.holders(3, epoch=2) == [2, 3, 4, 5],
    )
    yield Step(
        "Both majorities commit the joint entry, and node 2 appends the new configuration.",
        "The old voters can no longer decide alone, so now the new voters may.",
        lambda: two.commit == 4 and run.members(2).members == (3, 4, 5),
    )
    yield Step(
        "The new configuration is committed, and node 2 steps down.",
        "It is no longer a voter, and transfers leadership to one.",
        lambda: two.commit == 5 and two.role != "leader",
    )
    run.act("crash", 2)
    write = run.ask(5, "write x 1")
    yield Step(
        "Node 2 is switched off, and the new voters commit a write.",
        "At no time could two separate groups decide.",
        lambda: write.answer == "ok" and three.log == four.log == five.log,
    )


def _ignores_old_voters(run: ScriptedRun) -> Script:
    skip(run, _membership(run), steps=4)
    yield Step(
        "As before, node 1 fails when the change has reached only nodes 4 and 5.",
        "But these two now count only the new voters: 3, 4 and 5.",
        lambda: run.holders(3, epoch=1) == [1, 4, 5],
    )
    yield Step(
        "Node 4 wins term 2 with the vote of node 5.",
        "Nodes 2 and 3 know nothing of it.",
        lambda: run.leads(4, epoch=2) and run.nodes[2].epoch == run.nodes[3].epoch == 1,
    )
    run.hold((5, 4))  # a commit would be reported before the second election
    yield Breach(
        "Node 2 wins term 2 as well, with the vote of node 3.",
        "Two majorities without a common node have each elected a leader.",
        "election safety",
        lambda: run.leads(2, epoch=2) and run.nodes[3].vote == 2,
    )


LOG_REPAIR = Story(
    "log-repair",
    "A leader finds and replaces a follower's conflicting entries",
    _log_repair,
    mutant_of(logs.GROUP, "accepts-entries-without-the-consistency-check"),
    _appends_anywhere,
)
FIGURE_8 = Story(
    "figure-8",
    "An entry on a majority can still be overwritten",
    _figure_8,
    mutant_of(commits.GROUP, "commits-old-terms-by-counting"),
    _counts_old_entries,
    scenario_for(5, append_bytes_max=1),
)
MEMBERSHIP = Story(
    "membership",
    "Joint consensus replaces two of three voters, despite a crash",
    _membership,
    mutant_of(membership.GROUP, "decides-with-the-new-majority-alone"),
    _ignores_old_voters,
    scenario_for(3, spares=2),
)
