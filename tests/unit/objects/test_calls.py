"""Objects in the tree. ``Replicas`` compares every step with a replica that was just restored."""

import random
from collections import deque
from contextlib import suppress

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.recipes import calls
from quorate.objects import codec, shipped, wire
from quorate.objects.host import Host
from quorate.protocol import zookeeper_client
from quorate.tree.objects import parked_calls
from quorate.tree.objects.audits import hash_of
from quorate.tree.tree import Tree
from support.object_replicas import DATE_MS, OWNER, Parked, Replicas
from support.plain_counter import Tables
from support.shop import Awkward, Job, SoldOut, Stock


def create(path: str, data: bytes = b"") -> requests.Request:
    part = requests.create_part(path.encode(), data, quorate.OPEN_ACL)
    return requests.create(part, path.encode(), path)


def set_stock(**left: object) -> requests.Request:
    return requests.set_data(b"/o", "/o", codec.encode({"left": left}), None)


def test_a_command_counts_as_a_set_data() -> None:
    """Reads show the present state and its size, also between two bases."""
    replicas = Replicas(Stock)
    items = ["x" * 2_000, *"abcde"]
    for item in items:
        replicas.call("put", item)
    assert replicas.instance().history.calls
    data, stat = replicas.get()
    assert codec.decode(data) == {"left": dict.fromkeys(items, 1)}
    assert (stat.version, stat.data_length, stat.ephemeral_owner) == (6, len(data), 0)
    assert replicas.send(requests.exists(b"/o", "/o")) == stat
    assert not replicas.tree.reap(b"/o", 2**60)


def test_a_refused_first_call_and_a_query_create_nothing() -> None:
    """The refusal arrives as its own class, with all its arguments."""
    replicas = Replicas(Stock)
    with pytest.raises(SoldOut) as caught:
        replicas.call("take", "apple", 2)
    assert caught.value.args == ("apple", 2)
    assert replicas.call("total") == 0
    assert b"/o" not in replicas.tree.znodes


@pytest.mark.parametrize("level", [1, 2])
def test_a_refusal_is_undone_without_a_rebuild(level: int) -> None:
    """Before and after a change."""
    replicas = Replicas(Stock, level=level)
    replicas.call("put", "apple", 3)
    live_object = replicas.instance().live_object
    before = live_object()
    with pytest.raises(SoldOut):
        replicas.call("take", "pear")
    with pytest.raises(ValueError, match="'count is negative', -1"):
        replicas.call("put", "apple", -1)
    assert live_object() is before
    assert before == Stock({"apple": 3})


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("call", "error", "message"),
    [
        (("divide", 0), ZeroDivisionError, "in Awkward.divide; nothing changed"),
        (("divide", 2), quorate.CallFailed, "Awkward.number"),
        (("recurse",), quorate.CallFailed, "more steps or memory"),
        (("blob", 70_000), quorate.CallFailed, "may have 64 KiB"),
        (("grow", 1 << 20), quorate.CallFailed, "more than 1 MiB"),
        (("grow", 9 << 20), quorate.CallFailed, "more than 1 MiB"),
        (("grow", 1 << 58), quorate.CallFailed, "more steps or memory"),
        (("spin",), quorate.CallFailed, "more steps or memory"),
    ],
)
def test_a_bug_is_an_answer_and_changes_nothing(call: tuple, error: type, message: str) -> None:
    """No error of a class leaves apply, where it would stop every node (TH-11)."""
    replicas = Replicas(Awkward)
    replicas.call("share")
    before = replicas.get()
    with pytest.raises(error, match=message):
        replicas.call(*call)
    assert replicas.get() == before
    assert replicas.instance().live_object() == Awkward(jobs=[Job(), Job()])


def test_a_bug_is_reported_also_right_after_many_classes_were_activated() -> None:
    """Only reports of other bugs keep it out of the log."""
    replicas = Replicas(Awkward)
    reports = replicas.tree.host.reports
    reports.extend([("class_switched", {})] * 15)
    for _ in range(15):
        with suppress(ZeroDivisionError):
            replicas.call("divide", 0)
    assert [event for event, _ in reports].count("call_failed") == 10


def test_steady_growth_stops_at_the_limit() -> None:
    """And the object can shrink again."""
    replicas = Replicas(Awkward)
    for _ in range(20):
        replicas.time_ms += 1_000
        replicas.call("grow", 50_000)
    with pytest.raises(quorate.CallFailed, match="use several objects"):
        replicas.call("grow", 50_000)
    replicas.time_ms += 1_000
    assert replicas.call("grow", -1) == 999_999


def test_in_a_large_object_the_command_at_fault_is_the_one_that_fails() -> None:
    """Whether it breaks a type, the range of a number or the size."""
    replicas = Replicas(Awkward)
    for _ in range(5):
        replicas.call("grow", 20_000)
    for call in (("divide", 2), ("grow", 1_000_000)):
        with pytest.raises(quorate.CallFailed):
            replicas.call(*call)
        replicas.time_ms += 1_000
        assert replicas.call("grow", 0) == 100_000
    stock = Replicas(Stock)
    stock.call("put", "x" * 50_000)
    stock.call("put", "apple", 2**63)
    with pytest.raises(quorate.CallFailed):
        stock.call("put", "apple", 2**63)
    assert stock.call("put", "pear") == 1


def test_an_object_that_passed_the_limit_at_level_1_can_only_shrink() -> None:
    """It is not stuck for ever, before or after the switch to level 2."""
    replicas = Replicas(Awkward, level=1)
    replicas.call("grow", 2_000)
    replicas.call("grow", 2 << 20)
    for _ in range(2):
        with pytest.raises(quorate.CallFailed, match="1 MiB"):
            replicas.call("grow", 1)
        replicas.time_ms += 10_000
        replicas.call("grow", -1_000)
        replicas.switch(Awkward)
        replicas.time_ms += 10_000
    assert replicas.call("grow", -(2 << 20)) == 0


@pytest.mark.sampled
@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("padding", [0, 3_000])
def test_or_4_time_randomness_sets_and_shared_references_are_equal_on_replicas(
    padding: int, level: int
) -> None:
    """A restored replica, and one whose queries meddle with the object, give the same answers."""
    replicas, rng = Replicas(Awkward, level=level), random.Random(1)
    replicas.call("grow", padding)
    draws = []
    for _ in range(100):
        replicas.time_ms += 1
        call = rng.choice([("share",), ("retry",), ("meddle",), ("divide", 0), ("tag", {*"abc"})])
        with suppress(IndexError, ZeroDivisionError):
            replicas.call(*call)
        number, *times = replicas.call("draw")
        assert times == [DATE_MS / 1000, replicas.time_ms]
        draws.append(number)
    assert len(set(draws)) == 100
    replicas.call("tag", {*"zyxwvutsr"})
    assert codec.decode(replicas.get().data)["tags"] == [*"abcrstuvwxyz"]


class Sweeper:
    def sweep(self) -> list[int]:
        return _in_order({1, 8})


def _in_order(numbers):
    found = []
    for number in numbers:
        found += [number]
    return found


def test_level_1_takes_a_set_in_pythons_order() -> None:
    """As 7f81bcd did; level 2 sorts it."""
    assert [Replicas(Sweeper, level=level).call("sweep") for level in (1, 2)] == [[8, 1], [1, 8]]


def test_rf_2_a_plain_class_keeps_values_of_any_built_in_type() -> None:
    """Rafter's echo and table backends need no annotations; tuples and sets stay what they are."""
    replicas = Replicas(Tables)
    value = [(1, "a"), {2, 3}, {(1, 2): b"x"}, deque([frozenset("ab")], 3), None, 1.5]
    assert replicas.call("echo", value) == value
    replicas.call("new", "t")
    replicas.call("put", "t", ("k", 1), value)
    assert replicas.call("get", "t", ("k", 1)) == value
    assert replicas.call("list_keys", "t") == [("k", 1)]
    replicas.call("delete", "t", ("k", 1))
    replicas.call("drop", "t")
    assert replicas.call("list_tables") == []


def test_nesting_ends_at_a_fixed_depth_and_not_at_pythons_limit() -> None:
    """In arguments and in the state."""
    replicas, value = Replicas(Tables), []
    for _ in range(62):
        value = [value]
    replicas.call("new", "t")
    assert replicas.call("echo", value) == value
    with pytest.raises(quorate.CallFailed, match="arguments do not fit"):
        replicas.call("echo", [value])
    with pytest.raises(quorate.CallFailed, match=r"Tables\.tables.* nested too deeply"):
        replicas.call("put", "t", "k", value)


def test_parked_calls_are_served_oldest_first_in_the_waking_transaction() -> None:
    """A younger call that can succeed overtakes an older one that cannot."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple", 0)
    parked = [replicas.call("take", "apple", count) for count in (9, 1, 2, 1, 1)]
    replicas.call("put", "apple", 4)
    assert [replicas.outcome(each, "take") for each in parked] == [parked[0], 3, 1, 0, parked[4]]
    assert replicas.get(parked[3].path).stat.mzxid == replicas.tree.zxid


def test_a_parked_call_ends_with_its_session_or_when_withdrawn() -> None:
    """Withdrawing a call that has happened returns its answer, as often as needed."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple", 0)
    replicas.call("take", "apple")
    gone, replicas.session = replicas.session, replicas.open()
    first, second = replicas.call("take", "apple"), replicas.call("take", "apple")
    replicas.both(lambda tree: tree.expire_session(gone))
    send = lambda asked, call: replicas.send(calls.command(b"/o", "/o", b"", asked, call.token))
    assert send(wire.WITHDRAW, first) == wire.WITHDRAWN
    replicas.call("put", "apple", 5)
    assert send(wire.WITHDRAW, second) == send(wire.WITHDRAW, second) == b"r\x04"
    send(wire.FORGET, second)
    assert (replicas.get().stat.num_children, replicas.call("total")) == (0, 4)


def test_withdrawing_a_call_that_the_nodes_have_withdrawn_removes_it() -> None:
    """Its client sends it again, and must leave no child behind."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple", 0)
    stranger, parked = replicas.session, replicas.call("take", "apple")
    replicas.session = owner = replicas.open(("digest", "ann:x"))
    replicas.send(requests.set_acl(b"/o", "/o", quorate.CREATOR_ACL, None))
    replicas.call("put", "apple")
    replicas.session = stranger
    answer = replicas.send(calls.command(b"/o", "/o", b"", wire.WITHDRAW, parked.token))
    replicas.session = owner
    assert (answer, replicas.get().stat.num_children) == (wire.WITHDRAWN, 0)


def test_or_2_a_call_that_is_sent_again_happens_once() -> None:
    """Results and parked calls alike."""
    replicas = Replicas(Stock)
    assert [replicas.call("put", "apple", serial=1) for _ in range(3)] == [1, 1, 1]
    assert len({replicas.call("take", "apple", 2, serial=2) for _ in range(3)}) == 1
    replicas.call("put", "apple", 9)
    assert replicas.call("total") == 8


def test_a_timer_is_set_again_after_a_restore() -> None:
    """Timers are not stored."""
    replicas = Replicas(Awkward)
    parked = replicas.call("until", 5_000)
    replicas.both(lambda tree: tree.wake(b"/o", DATE_MS))
    assert [tree.host.timers.due_ms for tree in replicas.trees] == [{b"/o": 5_000}] * 2
    replicas.time_ms = 5_001
    replicas.both(lambda tree: tree.wake(b"/o", DATE_MS))
    assert (replicas.outcome(parked, "until"), replicas.tree.host.timers.due_ms) == (5_001, {})


def test_a_parked_call_does_not_outlive_its_rights() -> None:
    """It is withdrawn; an equal call of a session that has them is served, and only it can read."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple", 0)
    stranger, first = replicas.session, replicas.call("take", "apple")
    replicas.session = replicas.open(("digest", "ann:x"))
    second = replicas.call("take", "apple")
    replicas.send(requests.set_acl(b"/o", "/o", quorate.CREATOR_ACL, None))
    replicas.call("put", "apple", 5)
    assert (replicas.get(first.path).data, replicas.outcome(second, "take")) == (wire.WITHDRAWN, 4)
    replicas.session = stranger
    with pytest.raises(quorate.NoAuth):
        replicas.get(second.path)


def test_parked_calls_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """In number, in kinds and in size."""
    monkeypatch.setattr(parked_calls, "PARKED_CALLS_MAX", 3)
    monkeypatch.setattr(parked_calls, "PARKED_KINDS_MAX", 2)
    replicas, long = Replicas(Stock), "x" * 70_000
    replicas.call("put", "a", 0)
    replicas.call("put", long, 0)
    for call, message in [
        ((long, 1), "64 KiB"),
        *[(("a", n), "") for n in (1, 2)],
        (("a", 3), "2 different"),
        (("a", 1), ""),
        (("a", 1), "3 calls"),
    ]:
        if message:
            with pytest.raises(quorate.CallFailed, match=message):
                replicas.call("take", *call)
        else:
            assert isinstance(replicas.call("take", *call), Parked)


def test_set_data_replaces_the_state_and_a_failed_multi_does_not() -> None:
    """Only the one that happened wakes parked calls."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple", 0)
    parked = [replicas.call("take", "apple") for _ in range(2)]
    remove = [requests.delete(p.encode(), p, None) for p in (parked[0].path, parked[1].path, "/o")]
    with pytest.raises(quorate.NoNode):
        replicas.send(requests.Multi([set_stock(apple=9), *remove, create("/no/parent")]))
    with pytest.raises(quorate.UsageError) as caught:
        replicas.send(set_stock(apple="many"))
    assert isinstance(caught.value, quorate.Refused)
    assert "Stock.left" in replicas.tree.host.reports[-1][1]["error"]
    replicas.send(set_stock(apple=1))
    assert [replicas.outcome(each, "take") for each in parked] == [0, parked[1]]
    replicas.send(requests.Multi(remove))
    assert replicas.instance() is None


def test_ordinary_writes_cannot_forge_calls_and_calls_cannot_take_over_znodes() -> None:
    """Each is refused."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple", 0)
    child = replicas.call("take", "apple").path
    with pytest.raises(quorate.UsageError):
        replicas.send(requests.set_data(child.encode(), child, b"r\x01", None))
    with pytest.raises(quorate.EphemeralParent):
        replicas.send(create("/o/call-1-9", b"p"))
    with pytest.raises(quorate.EphemeralParent):
        replicas.call("put", "apple", path="/o/below")
    with pytest.raises(quorate.CallFailed, match="not an object"):
        replicas.call("put", "apple", path="/")
    with pytest.raises(quorate.UsageError):
        replicas.call("put", "apple", path="/zookeeper/quota/x")


def test_quotas_count_objects_and_refuse_growth() -> None:
    """Also for the first call."""
    replicas = Replicas(Awkward)
    replicas.send(create("/zookeeper/quota/o"))
    replicas.send(create("/zookeeper/quota/o/zookeeper_limits", b"byteHardLimit=500"))
    replicas.send(create("/zookeeper/quota/o/zookeeper_stats"))
    for _ in range(2):
        with pytest.raises(quorate.QuotaExceeded):
            replicas.call("grow", 500)
        replicas.call("grow", 200)
    usage = replicas.get("/zookeeper/quota/o/zookeeper_stats").data
    assert usage == b"count=1,bytes=%d" % len(replicas.instance().base())


def test_a_snapshot_shows_no_call_made_while_it_runs() -> None:
    """Including the answers to parked calls."""
    replicas = Replicas(Stock)
    replicas.call("put", "x" * 2_000, 0)
    replicas.call("take", "x" * 2_000)
    digest, chunks = replicas.tree.digest(), replicas.tree.snapshot()
    before = hash_of(replicas.tree.state, b"/o")
    replicas.call("put", "x" * 2_000, 5)
    without_classes = Tree()
    without_classes.restore(list(chunks))
    assert (without_classes.digest(), hash_of(without_classes.state, b"/o")) == (digest, before)


def test_a_node_is_told_once_before_it_runs_a_command_of_a_users_class() -> None:
    """Shipped classes always run in the node, and need no advice."""
    told: list[tuple[str, bool]] = []
    for cls, call in ((shipped.Counter, ("add", 1)), (Stock, ("put", "apple"))):
        replicas = Replicas(cls)
        host = replicas.tree.host
        host.on_old_calls = lambda name, host=host: told.append((name, bool(host.instances)))
        for _ in range(2):
            replicas.call(*call)
    assert told == [("Stock", False)]


def test_before_a_class_is_active_a_call_changes_nothing_at_all() -> None:
    """Not even the session's stored answers, as in a release without objects."""
    tree = Tree(host=Host([Replicas(Stock).kind]))
    session = tree.open_session(bytes(16), 9_000, OWNER, ())
    request, before = calls.command(b"/o", "/o", b"Stock", b"put \x91\xa1a", 1), tree.digest()
    frame = zookeeper_client.once(zookeeper_client.Part(request.opcode, request.body), 1, 1).frame(
        1
    )
    tree.apply_frames(session.session_id, OWNER, frame, DATE_MS, None)
    assert tree.digest() == before


@pytest.mark.long
def test_damaged_requests_are_answered_alike_by_all_replicas() -> None:
    """None raises out of the tree."""
    replicas, rng = Replicas(Stock), random.Random(2)
    acl = requests.encode_acl(quorate.OPEN_ACL)
    tags = set()
    for token in range(600):
        asked = rng.choice([b"put \x92\xa1a\x00", b"take \x91\xa1a", b"total \x80", wire.WITHDRAW])
        where = (b"/o", "/o", b"Stock", asked)
        request = calls.command(*where, token, acl) if token % 3 else calls.query(*where)
        body = bytearray(request.body)
        body[rng.randrange(len(body))] = rng.choice([0, 1, 0x7F, 0xFF, rng.randrange(256)])
        request.body = bytes(body[: rng.choice([None, None, rng.randrange(len(body))])])
        with suppress(quorate.QuorateError):
            tags.add(replicas.send(request)[:1])
    assert tags >= {wire.RESULT, wire.PARKED, wire.FAILED, wire.INACTIVE}


def test_costly_calls_on_a_large_object_are_saved_seldom_and_bound_a_rebuild() -> None:
    """Each ``take`` looks at all delayed jobs. A save costs as much as about eight of them."""
    replicas = Replicas(shipped.Queue)
    replicas.call("put", b"", 10**9)
    instance, methods = replicas.instance(), replicas.kind.interface.methods

    def run(name: str, *args: object) -> int:
        answer = instance.command(wire.pack_call(methods[name].encode(args, {}), 1_000, DATE_MS, 1))
        assert answer[:1] == wire.RESULT
        return len(instance.history.calls)

    for delay_ms in [10**9] * 2_000 + [0] * 200:
        run("put", b"", delay_ms)
    instance.base()
    unsaved = [run("take") for _ in range(200)]
    assert 25 <= max(unsaved) <= 60
