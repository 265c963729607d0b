"""The supervisor of group 1 against scripted groups."""

import pytest

from quorate.client.core.groups import commit
from quorate.client.core.groups.supervisor import LANE_TASKS_MAX, Supervisor
from quorate.client.errors import Unreachable
from quorate.protocol.groups import (
    TRANSACTION_AGE_MS_MAX,
    OpenTransaction,
    Pending,
    TransactionId,
)
from quorate.protocol.zookeeper import OpCode
from support.mutants import catches
from support.scripted_procedures import SILENCE, Script


def overdue(home, others=b"", number=1, age_ms=TRANSACTION_AGE_MS_MAX):
    return OpenTransaction(TransactionId(home, 0xAB, number), age_ms, others, 1)


def supervised(script, *transactions, reshards=None):
    """Do this work once; return what was reported."""
    reports = []
    supervisor = Supervisor(script, 1, lambda *report: reports.append(report))
    supervisor.start_due_work(Pending(list(transactions), reshards or {}))
    script.settle()
    assert supervisor.is_idle
    return [(subject, result or str(error)) for subject, result, error in reports]


@pytest.mark.parametrize(
    ("outcome", "finish", "result"), [(b"\1", "commit", "committed"), (b"\0", "abort", "aborted")]
)
def test_a_prepared_transaction_ends_as_its_home_says(outcome, finish, result):
    """One that is not overdue is left to its client."""
    script = Script()
    script.on(OpCode.OUTCOME, 2, outcome)
    young = overdue(3, age_ms=TRANSACTION_AGE_MS_MAX - 1)
    assert supervised(script, overdue(2), young) == [("transaction 2-ab-1", result)]
    assert script.story == ["outcome 2", f"{finish} 1"]


def decides_alone(patches):
    def outcome(_self, _txn):
        yield from ()
        return False, 0

    patches.put(Supervisor, "_outcome", outcome)


@catches(decides_alone)
def test_nothing_is_finished_while_the_home_is_silent():
    """However old the transaction is; the report names the group."""
    script = Script()
    script.on(OpCode.OUTCOME, 2, Unreachable("down"))
    reports = supervised(script, overdue(2, age_ms=10**9))
    assert script.story == ["outcome 2"]
    assert reports == [("transaction 2-ab-1", "group 2: down")]


def forgets_early(patches):
    patches.put(commit, "are_all_finished", lambda _: True)


@catches(forgets_early)
def test_a_commit_is_forgotten_only_after_all_its_finishes():
    """The next attempt finishes all again."""
    script = Script()
    script.on(OpCode.FINISH, 3, Unreachable("down"))
    for _ in range(2):
        supervised(script, overdue(1, b"\2\3", 7))
    assert script.story == ["commit 2, commit 3", "commit 2, commit 3", "forget 1"]
    assert (script.sent[-1].txn, script.sent[-1].numbers) == (0xAB, (7,))


def test_a_silent_group_fills_only_its_own_lane():
    """Work in progress is bounded and never begun twice, and thousands elsewhere are settled."""
    script = Script()
    script.on(OpCode.OUTCOME, 2, *[SILENCE] * 1000)
    script.on(OpCode.OUTCOME, 3, *[b"\0"] * 2000)
    supervisor = Supervisor(script, 1)
    work = [overdue(2 if number < 500 else 3, number=number) for number in range(2500)]
    for _ in range(2000 // LANE_TASKS_MAX + 1):
        supervisor.start_due_work(Pending(work, {}))
        supervisor.start_due_work(Pending(work, {}))
        script.settle()
        finished = {each.txn for each in script.of(OpCode.FINISH)}
        work = [each for each in work if each.txn not in finished]
    assert len(work) == 500
    asked = [each.group for each in script.of(OpCode.OUTCOME)]
    assert (asked.count(2), asked.count(3)) == (LANE_TASKS_MAX, 2000)


def test_hand_overs_take_turns():
    """They would conflict with each other, and one that keeps failing must not starve the rest."""
    script = Script()
    script.on(OpCode.BEGIN_MOVE, 1, *[Unreachable("down")] * 2)
    supervisor = Supervisor(script, 1)
    for _ in range(2):
        for _ in range(2):
            supervisor.start_due_work(Pending([], {b"/p": 2, b"/q": 2}))
        script.settle()
    assert sorted(each.request.body[4:] for each in script.sent) == [b"/p", b"/q"]
