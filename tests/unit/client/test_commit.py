"""Two-phase commit against scripted groups: each rule, and each point at which it can fail."""

import pytest

from quorate.client.core import requests
from quorate.client.core.groups import commit, messages
from quorate.client.core.groups.commit_queue import TURN_MS
from quorate.client.core.groups.procedure import Role
from quorate.client.core.requests import Kind, Multi
from quorate.client.errors import (
    BadVersion,
    ClientClosed,
    Conflict,
    ConnectionLost,
    ExpiredBefore,
    ExpiredMeanwhile,
    NoNode,
    SessionExpired,
    TimedOutBefore,
    TimedOutMeanwhile,
    Unreachable,
)
from quorate.client.values import OPEN_ACL
from quorate.errors import DidNotHappen, OutcomeUnknown, Overloaded, UsageError
from quorate.protocol.groups import ANY_ZXID, TRANSACTION_AGE_MS_MAX
from quorate.protocol.zookeeper import ErrorCode, OpCode
from support.mutants import catches
from support.scripted_procedures import SILENCE, Refuse, Script

PREPARE, DECIDE, FINISH, FORGET = OpCode.PREPARE, OpCode.DECIDE, OpCode.FINISH, OpCode.FORGET
NO_NODE, BAD_VERSION, CONFLICT = ErrorCode.NO_NODE, ErrorCode.BAD_VERSION, ErrorCode.CONFLICT


def put(path):
    return requests.set_data(path.encode(), path, b"", None)


def create(path, **options):
    part = requests.create_part(path.encode(), b"", OPEN_ACL, **options)
    return requests.create(part, path.encode(), path)


def read(path, pzxid=ANY_ZXID):
    return requests.unchanged(path.encode(), path, 5, pzxid)


def guarded(*parts):
    """A transaction under a hold in group 1, which is therefore its home."""
    multi = Multi([requests.check(b"/lock/a", "/lock/a", None), *parts], first=-1)
    multi.is_bound = True
    return multi


def error_of(script, multi):
    outcome = script.start(multi)
    script.settle()
    assert isinstance(outcome[0], Exception)
    return outcome[0]


# ---- a commit ------------------------------------------------------------------------------------


def test_a_commit_takes_three_round_trips_in_commit_sessions():
    """The others prepare together, the home decides, and the others finish together."""
    script = Script()
    script.call(guarded(put("/g2/a"), put("/g3/a")))
    assert script.story == ["prepare 2, prepare 3", "decide 1", "commit 2, commit 3"]
    assert {each.role for each in script.sent} == {Role.COMMIT}
    assert {each.txn for each in script.sent} == {(1, 101, 1)}
    (decide,) = script.of(DECIDE)
    assert decide.others == b"\2\3"
    assert decide.request.is_bound


def test_parts_keep_their_order_and_results_return_to_it():
    """Each result has the zxid that applied it: that of the decide or the finish, not a trial's."""
    script = Script()
    multi = guarded(create("/g2/b"), put("/a"), put("/g2/b"), create("/g3/c"))
    nothing, made, home, other, last = script.call(multi)
    assert [each.paths for each in script.sent[:3]] == [["/g2/b"] * 2, ["/g3/c"], ["/lock/a", "/a"]]
    assert (nothing, made, home.mzxid, other.mzxid, last) == (None, "/g2/b", 1002, 2003, "/g3/c")
    assert multi.zxids == [1002, 2003, 1002, 2003, 3003]


def test_homes_are_spread_fairly_without_a_guard():
    """Neither the first part's group nor the one with most parts decides more often."""
    script = Script()
    for _ in range(90):
        script.call(Multi([put("/a"), put("/b"), put("/g2/a"), put("/g3/a")]))
    homes = [each.group for each in script.of(DECIDE)]
    assert all(20 <= homes.count(group) <= 40 for group in (1, 2, 3))


def test_one_group_needs_no_procedure():
    """That includes ephemeral creates, and /zookeeper in the entry group."""
    script = Script()
    multi = Multi([put("/g2/a"), create("/g2/b", ephemeral=True)])
    assert script.procedures.of(multi) is None
    assert messages.owner_of(script.shards, multi) == 2
    assert script.procedures.of(Multi([put("/a"), put("/zookeeper/x")])) is None
    assert messages.owner_of(script.shards, create("/g2", sequential=True)) == 1


@pytest.mark.parametrize("answer", [b"", TimedOutMeanwhile("late")])
def test_a_commit_succeeds_without_the_results_of_finish(answer):
    """If a supervisor was faster or the group is silent, the trial's results lack zxid and date."""
    script = Script()
    script.on(FINISH, 2, answer)
    multi = guarded(put("/g2/a"))
    _, stat = script.call(multi)
    assert (stat.version, stat.czxid, stat.mzxid, stat.mtime) == (7, 1, 0, 0)
    assert multi.zxids == [1002, 0]


# ---- forgetting ----------------------------------------------------------------------------------


def test_forget_rides_on_the_next_decide_or_goes_alone():
    """Only the last of a series of commits costs a request of its own."""
    script = Script()
    for _ in range(3):
        script.call(guarded(put("/g2/a")))
    script.settle()
    assert [each.numbers for each in script.of(DECIDE)] == [(), (1,), (2,)]
    assert [(each.group, each.txn, each.numbers) for each in script.of(FORGET)] == [(1, 101, (3,))]


def test_many_commits_at_once_are_each_forgotten_once():
    """Also when more wait than a decide carries, and when the decide that carries them fails."""
    script = Script()
    for refused in (0, 1):
        script.on(DECIDE, 1, *[Refuse(0, NO_NODE)] * refused)
        outcomes = [script.start(guarded(put(f"/g2/{n}"))) for n in range(100)]
        script.settle(outcomes[-1])
    script.settle()
    decides = script.of(DECIDE)
    assert len(decides.pop(100).numbers) == commit.FORGETS_MAX
    forgotten = [number for each in decides + script.of(FORGET) for number in each.numbers]
    assert sorted(forgotten) == sorted(each.txn.number for each in decides)


def forgets_early(patches):
    patches.put(commit, "are_all_finished", lambda _: True)


@catches(forgets_early)
def test_a_commit_is_not_forgotten_while_a_finish_is_unacknowledged():
    """The group that has missed it would be told "aborted"."""
    script = Script()
    script.on(FINISH, 3, ConnectionLost("gone"))
    script.call(guarded(put("/g2/a"), put("/g3/a")))
    script.settle()
    assert not script.of(FORGET)


def test_a_new_session_does_not_carry_the_numbers_of_the_old_one():
    """A rider names no session, so it would forget the wrong commit."""
    script = Script()
    script.call(guarded(put("/g2/a")))
    script.sessions[1] = 999
    script.call(guarded(put("/g2/a")))
    assert script.of(DECIDE)[1].numbers == ()


# ---- refused parts -------------------------------------------------------------------------------


def test_a_refused_part_has_the_callers_number_and_frees_the_others():
    """The home has nothing that could be reported first, so it is not asked."""
    script = Script()
    script.rng.randrange = lambda _: 0
    script.on(PREPARE, 3, Refuse(1, NO_NODE))
    error = error_of(script, Multi([put("/g3/a"), put("/g2/a"), put("/g3/b"), put("/a")]))
    assert (type(error), error.part, error.path) == (NoNode, 2, "/g3/b")
    assert script.story == ["prepare 2, prepare 3", "abort 2"]


def test_a_refused_decide_aborts_all_others():
    """The guard's error has the number -1."""
    script = Script()
    script.on(DECIDE, 1, Refuse(0, NO_NODE))
    assert error_of(script, guarded(put("/g2/a"), put("/g3/a"))).part == -1
    assert script.story == ["prepare 2, prepare 3", "decide 1", "abort 2, abort 3"]


@pytest.mark.parametrize(
    ("refusals", "part"),
    [
        ({1: 0, 2: 0, 3: 0}, -1),
        ({1: 1, 2: 0}, 4),
        ({2: 0, 3: 0}, 2),
        ({1: 2, 2: 1}, 3),
        ({1: 2, 2: 0, 3: 1}, 0),
        ({2: 1}, 3),
    ],
)
def test_the_guard_outranks_a_stale_read_and_that_the_earliest_part(refusals, part):
    """The home is asked by a decide that cannot commit."""
    script = Script()
    for group, position in refusals.items():
        script.on(DECIDE if group == 1 else PREPARE, group, Refuse(position, BAD_VERSION))
    parts = [put("/g2/a"), read("/x"), read("/g3/a"), put("/g2/b"), put("/y"), put("/g3/b")]
    error = error_of(script, guarded(*parts))
    assert (type(error), error.part) == (BadVersion, 1 if part == 4 else part)
    (decide,) = script.of(DECIDE)
    assert decide.parts[-1] == (OpCode.UNCHANGED, b"/lock/a", [ANY_ZXID, 2**63 - 1])
    assert True not in [each.commit for each in script.sent]


@pytest.mark.parametrize(("opcode", "group"), [(PREPARE, 3), (DECIDE, 1)])
def test_a_refusal_is_not_reported_while_a_read_or_the_guard_is_unconfirmed(opcode, group):
    """A conflict says nothing about them, so the transaction is tried again."""
    script = Script()
    script.on(PREPARE, 2, Refuse(0, NO_NODE), Refuse(0, NO_NODE))
    script.on(opcode, group, CONFLICT, Refuse(0, BAD_VERSION))
    error = error_of(script, guarded(read("/g3/a"), put("/g2/a")))
    assert (type(error), error.part) == (BadVersion, 0 if group == 3 else -1)


def test_an_unanswered_trial_did_not_happen():
    """It cannot commit, so its outcome is known, and the prepared groups are freed."""
    script = Script()
    script.on(PREPARE, 2, Refuse(0, NO_NODE))
    script.on(DECIDE, 1, ConnectionLost("gone"))
    assert type(error_of(script, guarded(put("/g2/a"), put("/g3/a")))) is Unreachable
    assert script.story[-1] == "abort 3"


# ---- conflicts and moves -------------------------------------------------------------------------


def test_a_conflict_aborts_and_tries_again_under_a_new_id():
    """The abort precedes the next prepare in the same session."""
    script = Script()
    script.on(PREPARE, 3, CONFLICT)
    script.on(DECIDE, 1, CONFLICT)
    script.call(guarded(put("/g2/a"), put("/g3/a")))
    both = "prepare 2, prepare 3"
    assert script.story == [
        *(both, "abort 2"),
        *(both, "decide 1", "abort 2, abort 3"),
        *(both, "decide 1", "commit 2, commit 3"),
    ]
    assert [each.txn.number for each in script.of(PREPARE)] == [1, 1, 2, 2, 3, 3]


@pytest.mark.parametrize("due_ms", [None, 500])
def test_conflicts_end_before_the_time_is_over(due_ms):
    """The backoff keeps the attempts few, and the error does not blame the age."""
    script = Script()
    script.on(PREPARE, 2, *[CONFLICT] * 1000)
    multi = guarded(put("/g2/a"))
    multi.due_ms = due_ms
    with pytest.raises(Conflict, match="another transaction is in the way"):
        script.call(multi)
    assert (due_ms or 30_000) - 300 < script.now_ms < (due_ms or 30_000)
    assert 4 < len(script.rounds) < 400


def test_the_final_conflict_says_when_the_age_was_the_cause():
    """A supervisor aborts what a slow group keeps open for too long."""
    script = Script()

    def slowly(_):
        script.now_ms += TRANSACTION_AGE_MS_MAX

    script.on(PREPARE, 2, *[slowly] * 50)
    script.on(DECIDE, 1, *[CONFLICT] * 50)
    with pytest.raises(Conflict, match="open for over 1,000 ms is aborted"):
        script.call(guarded(put("/g2/a")))


@pytest.mark.parametrize(
    ("owner", "rest"), [(3, ["prepare 3", "decide 1", "commit 3"]), (1, ["multi 1"])]
)
def test_moved_splits_again(owner, rest):
    """If one group is left, it gets an ordinary multi, in the session that may wait."""
    script = Script()

    def move(_):
        script.shards = script.shards.placing(b"/g2", owner)
        return ErrorCode.MOVED

    script.on(PREPARE, 2, move)
    assert script.call(guarded(put("/g2/a")))[1].version == 7
    assert script.story == ["prepare 2", *rest]
    assert (script.sent[-1].role is Role.MAIN) == (owner == 1)


# ---- failures ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("failure", "kind", "freed"),
    [
        (ConnectionLost("gone"), Unreachable, "abort 2, abort 3"),
        (TimedOutMeanwhile("late"), TimedOutBefore, "abort 2, abort 3"),
        (Unreachable("down"), Unreachable, "abort 3"),
        (ErrorCode.THROTTLED_OP, Overloaded, "abort 3"),
    ],
)
def test_a_failed_prepare_did_not_happen(failure, kind, freed):
    """Even if its own outcome is unknown; then that group is told to abort too."""
    script = Script()
    script.on(PREPARE, 2, failure)
    assert type(error_of(script, guarded(put("/g2/a"), put("/g3/a")))) is kind
    assert script.story == ["prepare 2, prepare 3", freed]


def guesses(patches):
    patches.put(commit, "is_in_doubt", lambda _: False)


@pytest.mark.parametrize("kind", [ConnectionLost, TimedOutMeanwhile, ExpiredMeanwhile])
@catches(guesses)
def test_an_unanswered_decide_is_left_to_the_supervisors(kind):
    """No finish follows, and the end of a commit session is not reported as the caller's."""
    script = Script()
    script.on(DECIDE, 1, kind("gone"))
    error = error_of(script, guarded(put("/g2/a")))
    assert isinstance(error, OutcomeUnknown)
    assert not isinstance(error, SessionExpired)
    assert script.story == ["prepare 2", "decide 1"]


@pytest.mark.parametrize("refusal", [ErrorCode.QUOTA_EXCEEDED, Refuse(0, ErrorCode.BAD_ARGUMENTS)])
def test_a_node_that_refuses_a_resent_decide_does_not_cause_an_abort(refusal):
    """The first sending may have committed."""
    script = Script()

    def resent(sent):
        sent.request.sendings = 2
        return refusal

    script.on(DECIDE, 1, resent)
    assert isinstance(error_of(script, guarded(put("/g2/a"))), OutcomeUnknown)
    assert script.story == ["prepare 2", "decide 1"]


def test_an_unanswered_validation_changes_nothing():
    """A transaction that only reads has no outcome to be unknown."""
    script = Script()
    script.rng.randrange = lambda _: 0
    script.on(DECIDE, 1, ConnectionLost("gone"))
    multi = Multi([read("/a"), read("/g2/a")], first=-2)
    multi.kind = Kind.READ
    assert isinstance(error_of(script, multi), DidNotHappen)


def test_a_group_that_is_down_keeps_nothing_locked_elsewhere():
    """Nothing is prepared until every group has a session."""
    script = Script()
    script.sessions[3] = Unreachable("down")
    assert type(error_of(script, guarded(put("/g2/a"), put("/g3/a")))) is Unreachable
    assert not script.sent


@pytest.mark.parametrize("when", ["prepare", "between", "decide"])
def test_a_commit_session_that_expires_costs_an_attempt(when):
    """The caller, whose own sessions live, learns nothing of it."""
    script = Script()
    if when == "between":
        script.on(PREPARE, 2, lambda _: script.sessions.update({1: 999}))
    elif when == "prepare":
        script.on(PREPARE, 2, ExpiredMeanwhile("expired"))
    else:
        script.on(DECIDE, 1, ExpiredBefore("expired"))
    script.call(guarded(put("/g2/a")))
    assert script.story[-4:] == ["abort 2", "prepare 2", "decide 1", "commit 2"]
    assert script.sent[-1].txn == (1, script.sessions[1], 2)


@pytest.mark.parametrize("is_bound", [False, True])
def test_a_bound_transaction_ends_with_a_main_session(is_bound):
    """It may rely on that session's holds; any other goes on."""
    script = Script()
    script.on(PREPARE, 2, lambda _: setattr(script, "expiries", 1))
    multi = guarded(put("/g2/a"))
    multi.is_bound = is_bound
    outcome = script.start(multi)
    script.settle(outcome)
    assert isinstance(outcome[0], ExpiredBefore) == is_bound
    assert script.story[1:] == (["abort 2"] if is_bound else ["decide 1", "commit 2"])


@pytest.mark.parametrize(
    ("opcode", "group", "rest"),
    [(PREPARE, 2, ["abort 2"]), (DECIDE, 1, ["decide 1", "commit 2", "forget 1"])],
)
def test_a_cancelled_commit_leaves_nothing_open(opcode, group, rest):
    """It is aborted before its decide, and completed after it."""
    script = Script()
    multi = guarded(put("/g2/a"))
    script.on(opcode, group, lambda _: setattr(multi, "is_settled", True))
    script.start(multi)
    script.settle()
    assert script.story == ["prepare 2", *rest]


def test_closing_completes_an_attempt_but_begins_no_other():
    """And what is committed is forgotten without the delay."""
    script = Script()
    script.on(PREPARE, 2, None, CONFLICT)
    first, second = (script.start(guarded(put(f"/g2/{n}"))) for n in range(2))
    script.is_closing = True
    script.settle()
    assert first[0][1].version == 7
    assert type(second[0]) is ClientClosed
    assert script.story[2:] == ["decide 1", "commit 2", "forget 1"]
    assert script.now_ms < commit.FORGET_AFTER_MS


# ---- limits --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda: Multi([put(f"/g{n}/a") for n in range(1, 18)]), "17 groups, and at most 16"),
        (lambda: Multi([put(f"/g{n}/" + "a" * 600_000) for n in (2, 3)]), "too large"),
        (lambda: Multi([put("/a"), create("/g2/e", ephemeral=True)]), "a call of its own"),
        (lambda: Multi([requests.delete(b"/g2", "/g2", None)]), "use delete"),
        (lambda: Multi([requests.delete(b"/s", "/s", None)]), "use delete"),
        (lambda: create("/s/n-", sequential=True), "one level further down"),
        (lambda: create("/s/", sequential=True, ephemeral=True), "one level further down"),
        (lambda: create("/s/n-", sequential=True, ttl_ms=2), "one level further down"),
    ],
)
def test_limits_are_refused_with_words_before_anything_is_sent(call, words):
    """The message says what to do."""
    script = Script(groups=17)
    with pytest.raises(UsageError, match=words):
        script.call(call())
    assert not script.sent


def test_what_only_a_group_can_refuse_is_explained_too():
    """The map does not show which znodes are objects."""
    script = Script()
    script.on(PREPARE, 2, ErrorCode.ACROSS_SHARDS)
    with pytest.raises(UsageError, match="cannot name an object"):
        script.call(guarded(put("/g2/a")))


def test_what_is_just_within_the_limits_is_not_refused():
    """Sixteen groups commit, and sequential names may be anywhere else."""
    script = Script(groups=17)
    assert len(script.call(Multi([put(f"/g{n}/a") for n in range(1, 17)]))) == 16
    for request in (create("/s/a/n-", sequential=True), create("/s/n", ttl_ms=2), create("/s/n")):
        assert script.procedures.of(request) is None


def test_commits_that_need_the_same_lock_take_turns():
    """Creates lock their parent; a commit elsewhere does not wait for them."""
    script = Script()
    rivals = [Multi([create(f"/g2/o/{n}"), create(f"/g3/m/{n}")]) for n in range(3)]
    outcomes = [script.start(each) for each in (*rivals, Multi([put("/g2/a"), put("/g3/b")]))]
    script.settle()
    assert not any(isinstance(outcome[0], Exception) for outcome in outcomes)
    steps = [each for each in script.sent if each.opcode != FORGET]
    assert [each.txn.number for each in steps] == [1, 2, 1, 2, 1, 2, 3, 3, 3, 4, 4, 4]
    assert steps[1].paths in (["/g2/a"], ["/g3/b"])


def slow_line(count):
    """So many commits on the same paths, each of whose prepares takes a long time."""
    script = Script()

    def slowly(_sent):
        script.now_ms += 50

    script.on(PREPARE, 2, *[slowly] * count)
    return script, [guarded(put("/g2/a")) for _ in range(count)]


def test_under_overload_commits_end_in_words_and_none_is_cut_short():
    """Those that fit in their time succeed, one at a time; nothing of the others is sent."""
    script, multis = slow_line(30)
    for multi in multis:
        multi.due_ms = 600
    outcomes = [script.start(multi) for multi in multis]
    script.settle()
    errors = [each for (each,) in outcomes if isinstance(each, Exception)]
    assert len(script.of(PREPARE)) == len(script.of(DECIDE)) == 30 - len(errors) in range(7, 12)
    assert all(type(each) is Conflict and "that change /g2/a" in str(each) for each in errors)


def test_a_commit_that_waits_for_its_turn_fails_with_its_hold():
    """Nothing of it is sent once the session that it relies on has expired."""
    script, multis = slow_line(2)
    for multi in multis:
        multi.is_bound = True
    outcomes = [script.start(multi) for multi in multis]
    script.expiries += 1
    script.settle()
    assert ([type(each) for (each,) in outcomes], script.of(DECIDE)) == ([ExpiredBefore] * 2, [])


def test_a_commit_that_keeps_meeting_a_lock_lets_the_next_one_pass():
    """That one shares a path with it, but not the locked one."""
    script = Script()
    script.on(PREPARE, 2, *[lambda sent: CONFLICT if "/g2/locked" in sent.paths else None] * 99)
    stuck = script.start(guarded(put("/g2/locked"), put("/g2/a")))
    script.call(guarded(put("/g2/a")))
    assert (stuck, script.now_ms < 2 * TURN_MS) == ([], True)


def test_a_commit_does_not_wait_for_one_whose_other_group_is_down():
    """That one holds no lock yet."""
    script = Script()
    script.on(PREPARE, 3, SILENCE)
    stuck = script.procedures.of(guarded(put("/g2/a"), put("/g3/a")))
    script.spawn(stuck)
    script.call(guarded(put("/g2/a")))
    assert script.now_ms < 100
