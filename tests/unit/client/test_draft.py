"""What a transaction sees, what it sends, and when it runs again."""

import asyncio
import random

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.draft import Draft, Reruns, condition_of, conditional, is_doubtful
from quorate.client.values import OPEN_ACL, Stat, Znode
from quorate.protocol.groups import ABSENT_ZXID, ANY_ZXID
from quorate.protocol.zookeeper import REPLY_HEADER, ErrorCode

STAT = Stat(5, 6, 100, 200, 3, 2, 0, 0, 3, 2, 7)
OLD = Znode(b"old", STAT)


def read(draft, path, found, is_listing=False):
    if isinstance(found, list):
        found = requests.Listing(found, [requests.unchanged(path.encode(), path, ANY_ZXID, 7)])
    draft.learn(draft.needs(path.encode(), path, is_listing), path.encode(), found)


def create(draft, path, data=b"", **options):
    part = requests.create_part(path.encode(), data, OPEN_ACL, **options)
    request = requests.create(part, path.encode(), path)
    draft.add(request, path.encode(), data, sequential=options.get("sequential", False))


def put(draft, path, data, if_unchanged=None):
    draft.add(requests.set_data(path.encode(), path, data, None), path.encode(), data, if_unchanged)


def delete(draft, path):
    draft.add(requests.delete(path.encode(), path, None), path.encode())


@pytest.fixture
def draft():
    return Draft(1 << 20)


def test_reads_are_checked_by_their_zxids_before_the_writes(draft):
    """A znode has both zxids checked, a missing one its absence, and a listing its pzxid."""
    put(draft, "/a", b"new")
    read(draft, "/a", OLD)
    read(draft, "/gone", None)
    read(draft, "/none", None, is_listing=True)
    read(draft, "/a", ["x"], is_listing=True)
    expected = [(b"/a", 6, 7), (b"/gone", ABSENT_ZXID, ANY_ZXID), (b"/none", ABSENT_ZXID, ANY_ZXID)]
    expected.append((b"/a", ANY_ZXID, 7))
    *checks, write = draft.multi().parts
    assert [each.body for each in checks] == [
        requests.unchanged(path, "", *zxids).body for path, *zxids in expected
    ]
    assert write.name == "set"


def test_the_first_of_two_overlapping_reads_wins(draft):
    """The transaction sees one state of a znode, and that is the one that is checked."""
    first, second = draft.needs(b"/a", "/a", False), draft.needs(b"/a", "/a", False)
    draft.learn(second, b"/a", OLD)
    draft.learn(first, b"/a", None)
    assert draft.znode(b"/a") == OLD
    assert len(draft.checks) == 1
    assert draft.needs(b"/a", "/a", False) is None


def test_reads_see_the_writes_before_them(draft):
    """Data, existence and children follow sets, deletes and creates, in their order."""
    read(draft, "/a", OLD)
    read(draft, "/a", ["x", "y"], is_listing=True)
    put(draft, "/a", b"newer")
    put(draft, "/a/x", b"")
    delete(draft, "/a/y")
    create(draft, "/a/b")
    assert draft.znode(b"/a") == (b"newer", STAT._replace(version=4, data_length=5, cversion=4))
    assert draft.children(b"/a") == ["b", "x"]
    for path in ("/a/b", "/a/x", "/a"):
        delete(draft, path)
    assert draft.znode(b"/a") is draft.children(b"/a") is None
    create(draft, "/a", b"again", ephemeral=True)
    assert draft.znode(b"/a") == (b"again", Stat(0, 0, 0, 0, 0, 0, 0, -1, 5, 0, 0))
    assert draft.children(b"/a") == []


def test_a_sequential_znode_cannot_be_listed_before_it_has_a_name(draft):
    """Its parent counts it, and its prefix is not taken for its name."""
    read(draft, "/a", OLD)
    read(draft, "/a/n", None)
    read(draft, "/a", [], is_listing=True)
    create(draft, "/a/n", sequential=True)
    assert draft.znode(b"/a").stat.num_children == 3
    assert draft.znode(b"/a/n") is None
    with pytest.raises(quorate.UsageError, match="no name before the commit"):
        draft.children(b"/a")


@pytest.mark.parametrize("has_guard", [False, True])
def test_each_refused_part_is_told_apart(draft, has_guard):
    """Only a read's check means a conflict, and a condition has the number of its part."""
    read(draft, "/a", OLD)
    read(draft, "/b", None)
    put(draft, "/c", b"")
    put(draft, "/d", b"", OLD)
    multi = draft.multi(requests.check(b"/lock", "/lock", None) if has_guard else None)
    errors = [multi.error_at(at, ErrorCode.BAD_VERSION) for at in range(len(multi.parts))]
    assert [each.path for each in errors if draft.is_stale(each)] == ["/a", "/b"]
    assert [each.path for each in errors if draft.is_of_guard(each)] == ["/lock"] * has_guard
    assert [each.part for each in errors[-3:]] == [1, 0, 1]
    assert str(errors[-3]).startswith("part 1, set /d: it was changed")
    assert all(draft.is_stale(draft.validation().error_at(at, ErrorCode.NO_NODE)) for at in (0, 1))


def test_a_node_that_cannot_read_a_condition_does_not_support_it():
    """Its MARSHALLING_ERROR becomes Unsupported, but only for a multi with such a part."""
    write, code = requests.set_data(b"/a", "/a", b"", None), ErrorCode.MARSHALLING_ERROR
    frame = REPLY_HEADER.pack(16, 1, 0, code)
    error = conditional(write, condition_of(b"/a", "/a", OLD)).read(code, frame)[1]
    assert isinstance(error, quorate.Unsupported)
    assert str(error).startswith("set /a: if_unchanged")
    assert isinstance(requests.Multi([write]).read(code, frame)[1], quorate.UsageError)


@pytest.mark.parametrize("seen", [3, "/a", b"data", (b"", STAT), STAT._replace(mzxid=ANY_ZXID)])
def test_a_condition_is_a_znode_or_a_stat(seen):
    """Nothing else is taken for one, nor for no condition."""
    with pytest.raises(quorate.UsageError, match="takes a Znode or a Stat"):
        condition_of(b"/a", "/a", seen)


def test_reads_are_refused_once_their_checks_fill_a_request():
    """Those before can still be validated."""
    draft = Draft(1_000)
    with pytest.raises(quorate.UsageError, match="reads too much"):
        for number in range(100):
            read(draft, f"/{number}", None)
    assert 900 < len(draft.validation().body) < 1_000


def test_only_an_error_that_reads_may_have_caused_is_doubted():
    """An interruption, an outage or an unknown outcome never makes a function run again."""
    lost = quorate.ConnectionLost("")
    final = [KeyboardInterrupt(), asyncio.CancelledError(), quorate.Unreachable(""), lost]
    assert not any(map(is_doubtful, [*final, ExceptionGroup("", [KeyError(), lost])]))
    assert all(map(is_doubtful, [KeyError(), quorate.NoNode(""), ExceptionGroup("", [KeyError()])]))


def test_runs_back_off_and_end_before_the_limit():
    """The last run has the time that the one before it took."""
    reruns, now_ms, pauses = Reruns(random.Random(1), 0, 5_000), 10, []
    while (pause_ms := reruns.pause_ms(now_ms)) is not None:
        pauses.append(pause_ms)
        now_ms += pause_ms + 10
    assert pauses[0] == 0
    assert 128 < max(pauses) < 256
    assert 4_900 < now_ms < 5_000
    assert reruns.runs == len(pauses) + 1
