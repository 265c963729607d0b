"""Quotas: what is counted, what is refused, and that the counts follow the tree everywhere."""

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.tree.limits.quotas import LEVELS_MAX, Limits, Quota, read_limits
from quorate.tree.state import check_state
from quorate.tree.tree import Tree

QUOTA = b"/zookeeper/quota"
EXCEEDED = ErrorCode.QUOTA_EXCEEDED


def set_quota(client, path, limits):
    """What ``zkCli setquota`` sends, for a path without a quota."""
    at = QUOTA
    for name in path.split(b"/")[1:]:
        at += b"/" + name
        client.write(wire.create(at, None))
    client.create(at + b"/zookeeper_limits", limits)
    client.create(at + b"/zookeeper_stats", b"count=0,bytes=0")


def usage(client, path):
    return client.data(QUOTA + path + b"/zookeeper_stats")


@pytest.mark.parametrize(
    ("data", "limits"),
    [
        (b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=3", Limits(-1, -1, 3, -1)),
        (b"count=2,bytes=-1=;byteHardLimit=9;countHardLimit=3", Limits(2, -1, 3, 9)),
        (b"count=5,bytes=6", Limits(5, 6, -1, -1)),
        (b"count=,bytes=x;;countHardLimit", Limits()),
        (b"countHardLimit=" + b"9" * 30, Limits()),
        (b"\xff\xfe", Limits()),
        (b"", Limits()),
        (None, Limits()),
    ],
)
def test_limits_are_read_as_zookeeper_writes_them(data, limits):
    """The first two are what ``zkCli setquota`` of 3.8 wrote; nonsense limits nothing."""
    assert read_limits(data) == limits


def test_usage_is_counted_from_what_is_there_and_kept_up(client):
    """Znodes and bytes of the subtree, itself included; its Stat and its watches stay quiet."""
    client.create(b"/app", b"12345")
    client.create(b"/app/a", b"1")
    client.create(b"/application", b"not below /app")
    set_quota(client, b"/app", b"count=-1,bytes=-1")
    assert usage(client, b"/app") == b"count=2,bytes=6"
    stats = QUOTA + b"/app/zookeeper_stats"
    before = client.stat(stats)
    client.read(OpCode.GET_DATA, stats, watcher="me")
    client.create(b"/app/b", b"22")
    client.write(wire.set_data(b"/app", None))
    client.write(wire.delete(b"/app/a"))
    client.create(b"/app/seq-", b"333", 2)
    assert usage(client, b"/app") == b"count=3,bytes=5"
    assert client.stat(stats) == before._replace(data_length=15)
    assert client.tree.watches.told == []


def test_a_hard_limit_refuses_growth_and_nothing_else(client):
    """QuotaExceeded without a trace; what frees, and what is elsewhere, passes."""
    client.create(b"/app", b"12345")
    set_quota(client, b"/app", b"count=-1,bytes=-1=;byteHardLimit=8;countHardLimit=3")
    client.create(b"/app/a", b"678")
    assert client.error(wire.create(b"/app/b", b"9")) == EXCEEDED
    assert client.error(wire.create(b"/app/b", b"")) == 0
    assert client.error(wire.create(b"/app/c", b"")) == EXCEEDED
    assert client.error(wire.set_data(b"/app", b"123456")) == EXCEEDED
    assert client.error(wire.set_data(b"/app", b"54321")) == 0
    assert client.error(wire.create(b"/elsewhere", bytes(100))) == 0
    assert client.error(wire.delete(b"/app/b")) == 0
    assert client.error(wire.create(b"/app/c", b"")) == 0


def test_a_limit_below_what_is_there_lets_it_shrink(client):
    """Setting it is allowed; the subtree may lose, and not gain."""
    client.create(b"/app", b"123456789")
    set_quota(client, b"/app", b"byteHardLimit=5")
    assert client.error(wire.set_data(b"/app", b"12345678")) == 0
    assert client.error(wire.set_data(b"/app", b"87654321")) == 0
    assert client.error(wire.set_data(b"/app", b"123456789")) == EXCEEDED


def test_limits_change_by_set_data_and_end_with_their_znode(client):
    """As ``setquota`` changes them, and ``delquota`` removes them."""
    client.create(b"/app")
    set_quota(client, b"/app", b"countHardLimit=1")
    limits = QUOTA + b"/app/zookeeper_limits"
    assert client.error(wire.create(b"/app/a")) == EXCEEDED
    client.write(wire.set_data(limits, b"countHardLimit=2"))
    assert client.error(wire.create(b"/app/a")) == 0
    assert client.error(wire.create(b"/app/b")) == EXCEEDED
    client.write(wire.delete(limits))
    assert client.error(wire.create(b"/app/b")) == 0
    assert usage(client, b"/app") == b"count=3,bytes=0"
    client.write(wire.delete(QUOTA + b"/app/zookeeper_stats"))
    client.write(wire.delete(QUOTA + b"/app"))
    assert client.tree._state.quotas is None


def test_a_refused_multi_leaves_the_counts_as_they_were(client):
    """Parts are counted one after the other, so a multi may pass its limit by its own growth."""
    client.create(b"/app", b"1")
    set_quota(client, b"/app", b"count=-1,bytes=-1=;byteHardLimit=9;countHardLimit=3")
    parts = [wire.create(b"/app/a", b"22"), wire.set_data(b"/app", b"333"), wire.create(b"/app/b")]
    before = client.tree.digest()
    reply = client.write(wire.multi([*parts, wire.create(b"/app/c")]))
    assert [error for _, error, _ in reply.results()] == [0, 0, 0, EXCEEDED]
    check_state(client.tree._state)
    assert client.tree.digest() == before
    assert usage(client, b"/app") == b"count=1,bytes=1"
    freeing = [*parts, wire.delete(b"/app/b"), wire.create(b"/app/c")]
    assert client.write(wire.multi(freeing)).error == 0
    assert usage(client, b"/app") == b"count=3,bytes=5"


def test_undoing_is_never_refused(client):
    """A subtree beyond its limit that shrinks in a multi gets everything back when that fails."""
    client.create(b"/app", b"123456789")
    client.create(b"/app/a", b"123")
    set_quota(client, b"/app", b"byteHardLimit=5;countHardLimit=1")
    before = client.tree.digest()
    shrinking = [wire.set_data(b"/app", b""), wire.delete(b"/app/a"), wire.check(b"/nowhere", 0)]
    reply = client.write(wire.multi(shrinking))
    assert [error for _, error, _ in reply.results()] == [0, 0, -101]
    assert client.tree.digest() == before
    assert usage(client, b"/app") == b"count=2,bytes=12"


def test_quotas_that_a_refused_multi_set_or_took_are_as_before(client):
    """The whole life of a quota within a multi that fails: it is undone to the last byte."""
    client.create(b"/app", b"1")
    at = QUOTA + b"/app"
    made = [
        wire.create(at),
        wire.create(at + b"/zookeeper_stats", b"anything"),
        wire.create(at + b"/zookeeper_limits", b"countHardLimit=2"),
    ]
    failing = wire.check(b"/nowhere", 0)
    before = client.tree.digest()
    client.write(wire.multi([*made, wire.create(b"/app/a"), failing]))
    assert (client.tree.digest(), client.tree._state.quotas) == (before, None)
    assert client.write(wire.multi(made)).error == 0
    before = client.tree.digest()
    gone = [wire.delete(part) for part in (at + b"/zookeeper_limits", at + b"/zookeeper_stats", at)]
    client.write(wire.multi([*gone, wire.create(b"/app/a"), wire.create(b"/app/b"), failing]))
    check_state(client.tree._state)
    assert client.tree.digest() == before
    assert client.error(wire.create(b"/app/a")) == 0
    assert client.error(wire.create(b"/app/b")) == EXCEEDED


def test_nobody_can_write_another_count(client):
    """The data of zookeeper_stats is what is there, at once and after a restart."""
    client.create(b"/app", b"1")
    set_quota(client, b"/app", b"")
    client.write(wire.set_data(QUOTA + b"/app/zookeeper_stats", b"count=1000000,bytes=0"))
    assert usage(client, b"/app") == b"count=1,bytes=1"


def test_a_znode_counts_for_every_quota_above_it(client):
    """Nested quotas hold each for itself; a subtree that does not exist yet has nothing."""
    client.create(b"/app")
    set_quota(client, b"/app", b"countHardLimit=3")
    set_quota(client, b"/app/sub", b"countHardLimit=1")
    assert usage(client, b"/app/sub") == b"count=0,bytes=0"
    client.create(b"/app/sub")
    assert (usage(client, b"/app"), usage(client, b"/app/sub")) == (
        b"count=2,bytes=0",
        b"count=1,bytes=0",
    )
    assert client.error(wire.create(b"/app/sub/a")) == EXCEEDED
    assert client.error(wire.create(b"/app/a")) == 0
    assert client.error(wire.create(b"/app/b")) == EXCEEDED


def test_ephemerals_count_until_their_session_ends(client, new_client):
    """Whoever ends a session, its znodes are given back."""
    client.create(b"/app")
    set_quota(client, b"/app", b"countHardLimit=2")
    other = new_client()
    other.create(b"/app/e", b"123", 1)
    assert usage(client, b"/app") == b"count=2,bytes=3"
    client.tree.expire_session(other.id)
    assert usage(client, b"/app") == b"count=1,bytes=0"


@pytest.mark.parametrize("path", [b"", b"/zookeeper", b"/zookeeper/quota/app"])
def test_the_root_and_the_system_have_no_quota(client, path):
    """As in ZooKeeper; a quota that counted itself would have no end."""
    set_quota(client, path, b"countHardLimit=0")
    assert client.error(wire.create(b"/x")) == 0
    assert usage(client, path) == b"count=0,bytes=0"


def test_quotas_survive_a_snapshot_taken_while_they_count(client):
    """The copy has the usage of its instant, and goes on counting and refusing."""
    client.create(b"/app", b"1")
    set_quota(client, b"/app", b"countHardLimit=3")
    expected = client.tree.digest()
    capture = client.tree.snapshot()
    client.create(b"/app/a", b"22")
    restored = Tree()
    restored.restore(capture)
    check_state(restored._state)
    assert restored.digest() == expected
    again = type(client)(restored)
    assert usage(again, b"/app") == b"count=1,bytes=1"
    again.create(b"/app/x")
    again.create(b"/app/y")
    assert again.error(wire.create(b"/app/z")) == EXCEEDED


@pytest.fixture
def measured(monkeypatch):
    """How many znodes were there each time that a subtree was counted."""
    found = []
    measure = Quota.measure

    def note(quota, state):
        measure(quota, state)
        found.append(quota.znodes)

    monkeypatch.setattr(Quota, "measure", note)
    monkeypatch.setattr(
        "quorate.tree.limits.quotas.Quotas.check", lambda *_: True
    )  # it counts, too
    return found


def fill(client, path, count):
    client.create(path)
    client.write(wire.multi([wire.create(path + b"/%d" % n) for n in range(count - 1)]))


@pytest.mark.parametrize("fails", [False, True], ids=["", "undone"])
def test_a_quota_that_comes_and_goes_is_counted_once(client, measured, fails):
    """Else a multi of 40,000 parts could hold up every node for hours, and so could its undoing."""
    fill(client, b"/app", 100)
    client.create(QUOTA + b"/app")
    limits = QUOTA + b"/app/zookeeper_limits"
    parts = [wire.create(limits, b""), wire.delete(limits)] * 20
    parts += [wire.check(b"/nowhere", 0)] * fails
    client.write(wire.multi(parts))
    client.create(limits, b"countHardLimit=101")
    assert measured == [100]
    client.create(b"/app/a")
    assert client.error(wire.create(b"/app/b")) == EXCEEDED


def test_a_count_is_kept_up_for_a_while_after_its_quota(client):
    """As long as that is cheaper than to count again; then writes are as fast as before."""
    fill(client, b"/app", 30)
    set_quota(client, b"/app", b"")
    for name in (b"/app/zookeeper_limits", b"/app/zookeeper_stats", b"/app"):
        client.write(wire.delete(QUOTA + name))
    client.create(b"/app/a")
    client.write(wire.set_data(b"/app/a", b"12"))
    assert client.tree._state.quotas is not None
    set_quota(client, b"/app", b"")
    assert usage(client, b"/app") == b"count=31,bytes=2"
    for name in (b"/app/zookeeper_limits", b"/app/zookeeper_stats", b"/app"):
        client.write(wire.delete(QUOTA + name))
    for _ in range(2):
        client.create(b"/app/b")
        client.write(wire.delete(b"/app/b"))
    assert client.tree._state.quotas is None


def test_subtrees_far_down_have_no_quota(client):
    """Each znode counts for every quota above it, so there must not be thousands of them."""
    path = b"/a" * LEVELS_MAX
    set_quota(client, path, b"countHardLimit=1")
    client.create(QUOTA + path + b"/a")
    for name in (b"/a/zookeeper_limits", b"/a/zookeeper_stats"):
        assert client.error(wire.create(QUOTA + path + name)) == ErrorCode.BAD_ARGUMENTS
    assert client.error(wire.create(QUOTA + path + b"/a/b")) == 0


def test_limits_that_are_passed_are_told_once_each(client):
    """Soft limits when they are passed, hard ones when something is refused; then no more."""
    client.create(b"/app", b"1")
    set_quota(client, b"/app", b"count=1,bytes=3=;byteHardLimit=5")
    client.create(b"/app/a", b"22")
    client.create(b"/app/b", b"3")
    client.write(wire.create(b"/app/c", b"44"))
    assert client.tree.take_excesses() == [
        ("/app", "znodes", 2, 1, False),
        ("/app", "bytes", 4, 3, False),
        ("/app", "bytes", 6, 5, True),
    ]
    client.create(b"/app/d")
    assert client.tree.take_excesses() == []
