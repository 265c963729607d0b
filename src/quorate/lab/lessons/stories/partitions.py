"""Stories about what clients see during a partition: writes, a deposed leader's reads, and CAP."""

from quorate.lab.lessons.scripted_run import FIRST_MS, SECOND_MS, ScriptedRun, scenario_for
from quorate.lab.lessons.story import Breach, Script, Step, Story, mutant_of, skip
from quorate.lab.mutants import commits, reads


def _partition(run: ScriptedRun) -> Script:
    one, two, three, _, _ = run.start({1: FIRST_MS, 3: SECOND_MS})
    run.write(1, "x 1")
    yield Step(
        "Node 1 leads five nodes and has committed x=1.",
        "A write is acknowledged once three of them have it on disk.",
        lambda: run.leads(1, epoch=1) and run.committed(2) == [1, 2, 3, 4, 5],
    )
    run.partition([1, 2], [3, 4, 5])
    yield Step(
        "The network separates nodes 1 and 2 from nodes 3, 4 and 5.",
        "No node is told: messages just stop arriving, and node 1 still acts as leader.",
        lambda: run.lost() > 0 and run.leads(1, epoch=1),
    )
    write = run.ask(1, "write x 2")
    yield Step(
        "A client writes x=2 at node 1, which copies it to node 2.",
        "The copies for the other side are lost.",
        lambda: run.holders(3, epoch=1) == [1, 2],
    )
    run.wait(50)
    yield Step(
        "Node 1 does not commit x=2, and the client waits.",
        "Two of five are not enough, because the other three can decide without them.",
        lambda: run.leads(1, epoch=1) and one.commit == 2 and write.is_waiting,
    )
    yield Step(
        "Node 1 hears no majority for an election timeout, and steps down.",
        "The minority now has no leader, and cannot elect one.",
        lambda: one.role == "follower" and one.epoch == 1,
    )
    yield Step(
        "Node 3 wins term 2 on the other side.",
        "At most one side of a partition can hold a majority.",
        lambda: run.leads(3, epoch=2),
    )
    run.write(3, "y 1")
    yield Step(
        "The majority commits y=1.",
        "For its clients, the partition cost one election.",
        lambda: run.committed(4) == [3, 4, 5],
    )
    run.wait(FIRST_MS)
    yield Step(
        "Node 1 cannot pass its pre-vote, and stays in term 1.",
        "Without the pre-vote its term would keep rising, and depose node 3 on its return.",
        lambda: (one.role, one.epoch) == ("pre-candidate", 1),
    )
    run.act("heal")
    yield Step(
        "The network heals, and nodes 1 and 2 follow node 3.",
        "They replace the uncommitted x=2 with the majority's entries.",
        lambda: one.leader == two.leader == 3 and not run.holders(3, epoch=1),
    )
    yield Step(
        "Node 1 has forwarded the waiting x=2 to the new leader, and now acknowledges it.",
        "A write without an answer has not failed: it may still take effect later.",
        lambda: write.answer == "ok" and three.log == [1, 1, 2, 2, 2],
    )


def _minority_commits(run: ScriptedRun) -> Script:
    skip(run, _partition(run), steps=3)
    yield Step(
        "As before, x=2 reaches only nodes 1 and 2.",
        "But this leader is content with two copies.",
        lambda: run.holders(3, epoch=1) == [1, 2],
    )
    yield Breach(
        "Node 1 commits x=2.",
        "Nodes 3, 4 and 5 can elect a leader that has never seen it, and will overwrite it.",
        "deliveries have a quorum",
        lambda: run.committed(3) == [1],
    )


def _stale_read(run: ScriptedRun) -> Script:
    one, two, _ = run.start({1: FIRST_MS, 2: SECOND_MS})
    run.write(1, "x 1")
    yield Step(
        "Node 1 leads and has committed x=1.",
        "A linearizable read must see every write that was acknowledged before the read began.",
        lambda: run.leads(1, epoch=1) and run.committed(2) == [1, 2, 3],
    )
    run.wait(50)
    beats = run.sent("beat")
    first = run.ask(1, "read x")
    yield Step(
        "A client reads x, and node 1 sends heartbeats before it answers.",
        "It has the value, but must check that it is still the leader.",
        lambda: first.is_waiting and run.sent("beat") > beats,
    )
    yield Step(
        "A majority confirms term 1, and the read returns 1.",
        "This method, ReadIndex, costs one round trip and no log entry.",
        lambda: first.answer == "1" and len(one.log) == 2,
    )
    run.wait(20)
    run.act("pause", 1)
    run.partition([1], [2, 3])
    run.wait(100)
    yield Step(
        "Node 1's machine is suspended and loses its network.",
        "A paused process cannot notice a timeout or step down.",
        lambda: one.is_paused and one.role == "leader",
    )
    yield Step(
        "Node 2 wins term 2.",
        "Two nodes now consider themselves leader, in different terms.",
        lambda: run.leads(1, epoch=1) and run.leads(2, epoch=2),
    )
    run.write(2, "x 2")
    yield Step(
        "Node 2 commits and acknowledges x=2.",
        "From now on, a read that returns 1 is stale.",
        lambda: two.commit == 4 and one.commit == 2,
    )
    run.wait(20)
    lost = run.lost()
    read = run.ask(1, "read x")
    run.wait(20)
    run.resume(1)
    yield Step(
        "Node 1 resumes, still as leader, and finds a request to read x.",
        "Its copy says 1, but again it asks the others first.",
        lambda: run.leads(1, epoch=1) and run.lost() > lost and read.is_waiting,
    )
    run.wait(50)
    yield Step(
        "No confirmation comes, and node 1 steps down without answering.",
        "Had its heartbeats arrived, the replies would have told it of term 2.",
        lambda: one.role == "follower" and read.is_waiting,
    )
    run.act("heal")
    yield Step(
        "The network heals, and node 1 learns that node 2 leads.",
        "It asks node 2 for the commit index, and waits until it has applied that much.",
        lambda: one.leader == 2 and read.is_waiting,
    )
    yield Step(
        "The read returns 2.",
        "The answer is late but correct, and does not depend on any clock.",
        lambda: read.answer == "2",
    )


def _trusts_itself(run: ScriptedRun) -> Script:
    run.start({1: FIRST_MS, 2: SECOND_MS})
    run.write(1, "x 1")
    run.wait(20)
    run.act("pause", 1)
    run.partition([1], [2, 3])
    run.until(lambda: run.leads(2, epoch=2))
    run.write(2, "x 2")
    yield Step(
        "As before, node 2 acknowledges x=2 while node 1 is suspended.",
        "Node 1 still considers itself leader.",
        lambda: run.leads(1, epoch=1),
    )
    run.wait(20)
    run.ask(1, "read x")
    run.wait(20)
    run.resume(1)
    yield Breach(
        "Node 1 resumes and answers a read from its own copy, where x is 1.",
        "The client does not see a write that was acknowledged before it asked.",
        "reads are never stale",
        lambda: run.leads(1, epoch=1) and run.nodes[1].log == [1, 1],
    )


def _cap(run: ScriptedRun) -> Script:
    one, _, three = run.start({1: FIRST_MS})
    run.write(1, "x 1")
    yield Step(
        "Three nodes store x=1.",
        "Clients want consistency (reads see the latest write) and availability (every running "
        "node answers).",
        lambda: run.committed(2) == [1, 2, 3],
    )
    before = run.ask(3, "read x")
    yield Step(
        "A linearizable read at node 3 returns 1.",
        "While the network works, they can have both.",
        lambda: before.answer == "1",
    )
    run.partition([1, 2], [3])
    yield Step(
        "A partition cuts node 3 off from the other nodes, but not from its clients.",
        "Gilbert and Lynch's proof of the CAP theorem writes on one side and reads on the other.",
        lambda: run.lost() > 0,
    )
    run.write(1, "x 2")
    yield Step(
        "Nodes 1 and 2 commit and acknowledge x=2.",
        "For node 3, this run looks the same as one without that write.",
        lambda: one.commit == 3 and len(three.log) == 2,
    )
    run.wait(50)
    local = run.ask(3, "local x")
    yield Step(
        "A local read at node 3 returns the old value 1 at once.",
        "It is available but not consistent, like ZooKeeper's reads and quorate's default reads.",
        lambda: local.answer == "1",
    )
    run.wait(500)
    read = run.ask(3, "read x")
    run.wait(200)
    yield Step(
        "A linearizable read at node 3 gets no answer.",
        "It is consistent but not available: node 3 cannot know whether its value is the latest.",
        lambda: read.is_waiting,
    )
    write = run.ask(3, "write y 1")
    run.wait(200)
    yield Step(
        "A write at node 3 gets no answer either.",
        "If node 3 acknowledged it, reads on the other side would miss it.",
        lambda: write.is_waiting,
    )
    other = run.ask(2, "read x")
    yield Step(
        "A linearizable read at node 2 returns 2.",
        "The majority keeps both properties, and only the minority has to choose.",
        lambda: other.answer == "2" and read.is_waiting,
    )
    run.act("heal")
    yield Step(
        "The network heals, and node 3 receives x=2.",
        "It was behind but never diverged, so there is nothing to merge.",
        lambda: three.commit >= 3,
    )
    run.wait(20)
    yield Step(
        "The waiting read returns 2, and the waiting write succeeds.",
        "Each kind of operation gave up exactly one property, and only because of the partition.",
        lambda: (read.answer, write.answer) == ("2", "ok"),
    )


def _always_answers(run: ScriptedRun) -> Script:
    skip(run, _cap(run), steps=4)
    yield Step(
        "As before, x=2 is acknowledged while node 3 is cut off.",
        "But this node 3 answers linearizable reads by itself, to stay available.",
        lambda: run.holders(3, epoch=1) == [1, 2],
    )
    run.wait(50)
    run.ask(3, "read x")
    yield Breach(
        "Node 3 answers a linearizable read from its own copy, where x is 1.",
        "No algorithm can do better, because no message with the new value has reached it.",
        "reads are never stale",
        lambda: run.nodes[3].log == [1, 1],
    )


PARTITION = Story(
    "partition",
    "The leader is cut off with a minority, and the majority continues",
    _partition,
    mutant_of(commits.GROUP, "commits-with-less-than-a-majority"),
    _minority_commits,
    scenario_for(5),
)
STALE_READ = Story(
    "stale-read",
    "Why a leader asks a majority before it answers a read",
    _stale_read,
    mutant_of(reads.GROUP, "reads-without-a-quorum"),
    _trusts_itself,
)
CAP = Story(
    "cap",
    "CAP: in a partition, an operation is consistent or available",
    _cap,
    mutant_of(reads.GROUP, "reads-whatever-is-here"),
    _always_answers,
    point="TH-6",
)
