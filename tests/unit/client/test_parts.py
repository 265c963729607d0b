"""The smaller parts of the client: frames, hosts, paths, roaming, watches, errors, values."""

import copy
import random
import subprocess
import sys
from itertools import cycle, product

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import quorate
from quorate.client.config.address import encode_path, parse_hosts
from quorate.client.core.frames import FRAME_BYTES_MAX, Frames
from quorate.client.core.host_selector import Endpoint, HostSelector
from quorate.client.core.requests import create_part, expected_version
from quorate.client.core.watching import EVENTS_MAX, WatchInbox, Watching
from quorate.client.errors import error_of
from quorate.client.values import OPEN_ACL, AclEntry, Created, EventKind, Stat
from quorate.errors import DidNotHappen, OutcomeUnknown, RemoteProtocolError, UsageError
from quorate.protocol.jute import INT
from quorate.protocol.zookeeper import ErrorCode, EventType

CREATED, DELETED, CHANGED, CHILDREN = map(int, EventType)


@settings(suppress_health_check=[HealthCheck.too_slow], deadline=None)
@given(
    bodies=st.lists(st.binary(max_size=40), max_size=12),
    sizes=st.lists(st.integers(1, 30), min_size=1, max_size=9),
)
def test_frames_do_not_depend_on_how_the_bytes_arrive(bodies, sizes):
    """Any cutting of the stream gives the same frames."""
    stream = b"".join(INT.pack(len(body)) + body for body in bodies)
    frames, found, at = Frames(), [], 0
    for size in cycle(sizes):
        found += frames.receive(stream[at : at + size])
        at += size
        if at >= len(stream):
            break
    assert [frame[4:] for frame in found] == bodies


@pytest.mark.parametrize("size", [-1, FRAME_BYTES_MAX + 1])
def test_an_impossible_length_is_refused_before_anything_is_kept(size):
    """Nobody can make a client hold what it does not want."""
    with pytest.raises(RemoteProtocolError):
        Frames().receive(INT.pack(size))


@pytest.mark.parametrize(
    ("text", "endpoints", "root"),
    [
        ("a", ["a:2181"], ""),
        ("a:1, b:2 ,a:1", ["a:1", "b:2"], ""),
        ("a:1,b:2/app/x/", ["a:1", "b:2"], "/app/x"),
        ("[::1]:99,::1,[fe80::2]", ["[::1]:99", "[::1]:2181", "[fe80::2]:2181"], ""),
        (["a:1", "b:2"], ["a:1", "b:2"], ""),
    ],
)
def test_hosts_are_read_as_zookeeper_writes_them(text, endpoints, root):
    """Names, ports, IPv6 addresses and a chroot."""
    found, found_root = parse_hosts(text)
    assert ([str(endpoint) for endpoint in found], found_root) == (endpoints, root)


@pytest.mark.parametrize("text", ["", "/app", "a:0", "a:99999", "a:x", ":2181", "a:1//x", []])
def test_hosts_that_name_nothing_are_refused(text):
    """The mistake is the caller's, and said at once."""
    with pytest.raises(UsageError):
        parse_hosts(text)


@pytest.mark.parametrize("hosts", ["a:1/x,b:1/x", "a/x,b/x", "a:1/x,b:1", ["a:1/x", "b:1/x"]])
def test_a_chroot_at_every_host_is_refused(hosts):
    """It would be one odd chroot, at the first node alone, in which nothing is found."""
    with pytest.raises(UsageError, match=r"once, after the last node: host:port,host:port/chroot"):
        parse_hosts(hosts)


@pytest.mark.parametrize(
    "options", [{"auth": "ann:secret"}, {"session_timeout_ms": 2**31}, {"request_timeout_ms": 0}]
)
def test_impossible_arguments_are_refused_before_anybody_is_asked(options):
    """A text with a colon is no pair: it was sent as ``a:n:n:::s...``."""
    with pytest.raises(UsageError):
        quorate.connect("a", **options)


def test_paths_are_checked_before_they_are_sent():
    """What no znode can be called never leaves; the chroot is put in front of the rest."""
    assert encode_path("/a/.b/c..", "/app") == b"/app/a/.b/c.."
    assert encode_path("/", "/app") == b"/app"
    assert encode_path("/") == b"/"
    assert encode_path("/q/", sequential=True) == b"/q/"
    for path in ("", "a", "/a/", "//a", "/a//b", "/a/./b", "/..", "/a\0", "/\udcff", b"/a", None):
        with pytest.raises(UsageError):
            encode_path(path)
    with pytest.raises(UsageError):
        encode_path("/q//", sequential=True)


def test_every_short_path_is_judged_by_its_names():
    """A path is valid if no name is empty, ``.`` or ``..``, or has a control character."""
    for length in range(1, 5):
        for letters in product("/.a\n\x7f\xa0", repeat=length):
            path = "/" + "".join(letters)
            if {"", ".", ".."} & set(path[1:].split("/")) or {"\n", "\x7f"} & set(path):
                with pytest.raises(UsageError):
                    encode_path(path)
            else:
                assert encode_path(path) == path.encode()


def test_clients_spread_over_the_nodes_and_wait_longer_every_round():
    """The first round goes without waiting; then waits grow, differ, and have an end."""
    endpoints = [Endpoint(name, 1) for name in "abc"]
    first = {HostSelector(endpoints, random.Random(seed)).choose().host for seed in range(20)}
    assert first == {"a", "b", "c"}
    selector = HostSelector(endpoints, random.Random(1))
    assert {selector.choose() for _ in range(3)} == set(endpoints)
    waits = [selector.wait_ms() for _ in range(60)]
    assert waits[:2] == [0, 0]
    assert min(waits[2:]) > 0
    assert max(waits) <= 5_000
    assert min(waits[-9:]) >= 2_500
    assert len(set(waits[-9:])) > 5
    selector.succeeded()
    assert selector.wait_ms() == 0


def test_patience_grows_with_every_round():
    """All nodes are tried within a third of the timeout; slow ones get more time later."""
    selector = HostSelector([Endpoint(name, 1) for name in "abc"], random.Random(1))
    assert selector.attempt_timeout_ms(9_000) == 1_000
    for _ in range(30):
        selector.wait_ms()
    assert selector.attempt_timeout_ms(9_000) == 9_000


def inboxes(*watched):
    watching = Watching()
    found = [WatchInbox(path, 0, recursive=recursive) for path, recursive in watched]
    for inbox in found:
        watching.add(inbox)
    return watching, found


def told(inbox):
    return [(event.kind.value, event.path) for event in inbox.items]


def test_one_watch_on_the_wire_serves_both_kinds():
    """A recursive watch takes the place of the other kind, and nobody notices."""
    watching, (node, tree) = inboxes((b"/a", False), (b"/a", True))
    watching.on_event(CREATED, b"/a/b", 5)
    watching.on_event(CHANGED, b"/a", 6)
    watching.on_event(DELETED, b"/a/b/c", 7)
    assert told(node) == [("children", "/a"), ("changed", "/a")]
    assert told(tree) == [("created", "/a/b"), ("changed", "/a"), ("deleted", "/a/b/c")]


def test_subtrees_within_subtrees_and_the_root():
    """Every recursive watch above a znode hears of it once."""
    watching, (root, inner, other) = inboxes((b"/", True), (b"/a", True), (b"/ab", True))
    watching.on_event(CHANGED, b"/a/b", 5)
    assert told(root) == told(inner) == [("changed", "/a/b")]
    assert told(other) == []


def test_the_last_iterator_takes_the_watch_away():
    """Others of the same path go on."""
    watching, (one, two) = inboxes((b"/a", False), (b"/a", False))
    assert not watching.remove(one)
    watching.on_event(CHANGED, b"/a", 5)
    assert told(one) == []
    assert watching.remove(two)
    assert not watching.remove(two)
    assert not list(watching.encode_watches(0))


def test_an_inbox_that_nobody_empties_says_that_it_missed_much():
    """Memory is bounded, and the loss is not silent."""
    watching, (inbox,) = inboxes((b"/a", True))
    for zxid in range(EVENTS_MAX + 1):
        watching.on_event(CHANGED, b"/a/b", zxid)
    assert told(inbox) == [("missed", "/a")]
    watching.on_event(CHANGED, b"/a/b", 1)
    assert told(inbox) == [("missed", "/a"), ("changed", "/a/b")]


def test_many_watches_are_set_again_in_bounded_requests():
    """A service refuses long requests, so there are several."""
    watching, _ = inboxes(*[(b"/a/%0100d" % number, bool(number % 2)) for number in range(3_000)])
    bodies = list(watching.encode_watches(7))
    assert len(bodies) == 3
    assert max(map(len, bodies)) < 140_000
    assert sum(body.count(b"/a/") for body in bodies) == 3_000


def test_every_error_says_whether_it_happened():
    """No code of the protocol leads to an exception without an answer to that question."""
    for code in ErrorCode:
        error = error_of(code, "set", "/a")
        assert isinstance(error, (DidNotHappen, OutcomeUnknown, UsageError)), code
        assert "set /a" in str(error)
    assert isinstance(error_of(-9999, "set", "/a"), OutcomeUnknown)


@pytest.mark.parametrize(
    "options",
    [
        {"data": "text"},
        {"data": None},
        {"acl": OPEN_ACL[0]},
        {"ephemeral": True, "ttl_ms": 5},
        {"container": True, "sequential": True},
        {"ttl_ms": 0},
        {"ttl_ms": 1e4},
    ],
)
def test_znodes_that_cannot_be_are_refused_with_a_reason(options):
    """The caller's mistake is said before anything is sent, not as a TypeError from within."""
    with pytest.raises(UsageError):
        create_part(b"/a", **({"data": b"", "acl": OPEN_ACL} | options))


@pytest.mark.parametrize("version", [-2, "1", 1.5, 2**31])
def test_impossible_versions_are_refused(version):
    """None and -1 mean any version; nothing else but a version does."""
    assert expected_version(None) == expected_version(-1) == -1
    with pytest.raises(UsageError):
        expected_version(version)


def test_a_created_path_is_a_path():
    """It can be used wherever a str can, and knows its fence."""
    created = Created("/a", Stat(*range(11)))
    assert created == "/a"
    assert encode_path(created) == b"/a"
    assert created.fence == created.stat.czxid == 0
    twin = copy.deepcopy(created)
    assert (twin, twin.stat) == (created, created.stat)


def test_digests_are_those_of_zookeeper():
    """The digest of a well-known pair (from ZooKeeper's documentation of access control)."""
    assert AclEntry.digest("super", "test").id == "super:D/InIHSb7yEEbrWz8b9l71RjZJU="


def test_the_package_offers_the_client_without_carrying_it():
    """``import quorate`` loads no client; asking for one does. Every name it lists is there."""
    script = """
import sys, quorate
assert "quorate.client" not in sys.modules
quorate.connect
print(*sorted({name.split(".")[1] for name in sys.modules if name.startswith("quorate.")}))
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == [
        "client",
        "compiling",
        "errors",
        "late_imports",
        "objects",
        "platforms",
        "printable",
        "protocol",
        "stop_signals",
        "tracebacks",
        "transports",
        "user_files",
    ]
    assert EventKind is quorate.EventKind
    assert [name for name in quorate.__all__ if getattr(quorate, name, None) is None] == []
    with pytest.raises(AttributeError):
        _ = quorate.nonsense
