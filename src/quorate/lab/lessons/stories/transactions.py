"""The story of two-phase commit between two groups (Gray 1978; Spanner §2.1 and §4.2.1)."""

from quorate.lab.lessons.scripted_groups import SCENARIO, ScriptedGroups
from quorate.lab.lessons.scripted_run import FIRST_MS, SECOND_MS
from quorate.lab.lessons.story import Breach, Script, Step, Story, mutant_of, skip
from quorate.lab.mutants import groups

_HOME = (101, 102, 103)
_DECIDED = ["2 prepared for client", "1 committed for client"]


def _commit(run: ScriptedGroups) -> Script:
    def balances() -> tuple[str, str]:
        return run.account("a1"), run.account("a2")

    run.set_up({101: FIRST_MS, 102: SECOND_MS, 201: FIRST_MS})
    for client in (2, 3):
        run.tell(client, "settings entry=2")
        run.tell(client, "balance a2")  # so that they have their sessions
    run.wait(200)
    yield Step(
        "Accounts a1 and b1 live in group 1, and a2 and b2 in group 2. Each holds 100.",
        "Each group has its own leader and log. A transfer must happen in both logs or in neither.",
        lambda: run.leads(101, 1) and run.leads(201, 1) and balances() == ("100", "100"),
    )
    run.tell(1, "pause when=prepared for=250ms")
    transfer = run.begin(1, "transfer a1 a2 10")
    run.until(lambda: bool(run.stores("prepare tx1")), "the prepare")
    writer = run.begin(3, "transfer a2 b2 5")
    yield Step(
        "Prepare: client 1 moves 10 from a1 to a2, and group 2 logs a promise to do its part.",
        "It checks the part and locks a2, but changes nothing. It may no longer back out alone.",
        lambda: run.steps("tx1") == _DECIDED[:1] and balances() == ("100", "100 locked"),
    )
    run.wait(50)
    reader = run.begin(2, "balance a2")
    run.wait(100)
    yield Step(
        "Client 1 is slow. A reader of a2 waits at the lock, and so does client 3, a writer.",
        "Group 2 does not know whether a2 is 100 or 110, and a write could break its promise.",
        lambda: reader.is_waiting and writer.is_waiting and run.parked_writes(2) == 1,
    )
    yield Step(
        "Decide: group 1, the home or coordinator, takes 10 from a1 and logs the commit.",
        "This one entry is the decision. The transfer has happened, though group 2 has not heard.",
        lambda: run.steps("tx1") == _DECIDED and balances() == ("90", "100 locked"),
    )
    yield Step(
        "Finish: client 1 tells group 2, which adds 10 to a2 and unlocks it.",
        "The reader gets 110. Client 3 finds that a2 has changed, reads it again and moves its 5.",
        lambda: (transfer.answer, reader.answer, run.account("a2")) == ("done", "110", "110"),
    )
    run.until(lambda: writer.answer == "done", "the writer's answer")
    run.wait(300)

    run.tell(1, "kill when=prepared")
    run.begin(1, "transfer a1 a2 10")
    yield Step(
        "In a second transfer, the client dies after prepare, and the transfer is aborted.",
        "A supervisor, which runs in group 2's leader, sees an old lock and asks the home for the "
        'outcome. The home has none, and logs "aborted", so that no late decide can commit.',
        lambda: (
            run.steps("tx2")[1:] == ["1 aborted for supervisor", "2 discarded for supervisor"]
            and balances() == ("90", "105")
        ),
    )
    run.tell(1, "kill when=decided")
    run.begin(1, "transfer a1 a2 10")
    yield Step(
        "In a third, the client dies after decide. A supervisor finishes the transfer for it.",
        "The outcome is in the home's log, not in the client. A finish may be repeated safely.",
        lambda: _is_finished_for_it(run, "tx3") and balances() == ("80", "115"),
    )
    run.wait(300)

    run.tell(1, "kill when=decide")
    run.begin(1, "transfer a1 a2 10")
    run.until(lambda: 102 in run.stores("decide tx4"), "the copy of the decide")
    run.strike("crash", 101)
    is_undecided = run.steps("tx4") == _DECIDED[:1]
    yield Step(
        "In a fourth, the client and the home's leader die during decide. The home carries on.",
        "Node 1.2 has the entry, is elected and commits it, so there is still one outcome. Classic "
        "two-phase commit (Gray 1978) would block until its one coordinator returned. Consensus "
        "ends that (Gray and Lamport 2006); Spanner also replicates its coordinator.",
        lambda: (
            is_undecided
            and run.leads(102, epoch=2)
            and _is_finished_for_it(run, "tx4")
            and balances() == ("70", "125")
        ),
    )
    run.wait(1_000)

    _lose_the_home(run, "tx5", _HOME[1:])
    reader = run.begin(2, "balance a2")
    run.wait(2_000)
    late = " (The late abort of tx4 did nothing: tx4 was finished, and its record dropped.)"
    yield Step(
        "The price: in a fifth, the whole home fails after decide, and a2 stays locked.",
        "Group 2 is healthy, but cannot tell a commit from an abort. Its reader must wait."
        + (late if run.stores("abort tx4") else ""),
        lambda: run.steps("tx5") == _DECIDED and reader.is_waiting and "locked" in balances()[1],
    )
    run.wait(200)
    run.strike("restart", *_HOME)
    run.wait(1_000)
    yield Step(
        "The home returns with the decision in its log, and group 2 adds the 10.",
        "The accounts still hold 400. A commit blocks only while a group has no majority.",
        lambda: (
            _is_finished_for_it(run, "tx5")
            and run.holdings() == {1: "a1=60, b1=100", 2: "a2=135, b2=105"}
            and reader.answer == "135"
        ),
    )


def _is_finished_for_it(run: ScriptedGroups, txn: str) -> bool:
    return run.steps(txn)[:2] == _DECIDED and "2 applied for supervisor" in run.steps(txn)


def _lose_the_home(run: ScriptedGroups, txn: str, nodes: tuple[int, ...]) -> None:
    run.tell(1, "kill when=decided")
    transfer = run.begin(1, "transfer a1 a2 10")
    run.until(lambda: run.steps(txn) == _DECIDED and not transfer.is_waiting, "the decision")
    run.strike("crash", *nodes)


def _aborts_alone(run: ScriptedGroups) -> Script:
    skip(run, _commit(run), steps=1)
    _lose_the_home(run, "tx1", _HOME)
    yield Step(
        "The home commits a transfer of 10 from a1 to a2. Then it fails, and so does the client.",
        "As before, group 2 has prepared, and cannot learn the outcome.",
        lambda: run.account("a2") == "100 locked",
    )
    yield Step(
        "Group 2 tires of waiting, aborts its part and unlocks a2.",
        "Its clients are served again, but it has only guessed the outcome.",
        lambda: run.steps("tx1")[2:] == ["2 discarded for supervisor"],
    )
    run.wait(200)
    run.strike("restart", *_HOME)
    run.wait(1_000)
    run.begin(2, "audit")
    yield Breach(
        "The home returns, and an audit finds 390 of the 400.",
        "The 10 has left a1 and never reached a2. No timeout is long enough to make a guess safe.",
        "transfers keep the sum",
        lambda: (run.account("a1"), run.account("a2")) == ("90", "100"),
    )


TWO_PHASE_COMMIT = Story(
    "two-phase-commit",
    "Two-phase commit: one outcome in two logs",
    _commit,
    mutant_of(groups.GROUP, "participant-aborts-alone"),
    _aborts_alone,
    SCENARIO,
    run=ScriptedGroups,
)
