"""What ZooKeeper's clients get, within their protocol, when an ACL denies them for a while."""

import pytest

from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.zookeeper import AddWatchMode, EventType, OpCode
from quorate.tree.access.acl import OPEN_ACL, Acl, Entry
from quorate.tree.watching.watch_events import DeferredWatches
from quorate.tree.watching.watches import ClientWatches
from support.mutants import catches, rewritten

DELETED = (EventType.DELETED, b"/a")
CHANGED, CHILDREN = (EventType.DATA_CHANGED, b"/a"), (EventType.CHILDREN_CHANGED, b"/a")
OPEN, CLOSED = OPEN_ACL.wire, Acl((Entry(31, "auth", ""),)).wire


class Scene:
    """The owner of ``/a``, and a reader without a login."""

    def __init__(self, cluster, frames):
        self.owner, self.reader, self.frames = cluster.connected(), cluster.connected(), frames
        self.watches = cluster.service().watches
        self.write(frames.auth() + frames.create(1, b"/a"))

    def write(self, requests):
        """Returns the events that the reader gets."""
        assert not any(reply.error for reply in self.owner.ask(requests))
        return [reply.event for reply in self.reader.replies()]

    def set_acl(self, acl):
        body = encode_buffer(b"/a") + acl + INT.pack(-1)
        return self.write(self.frames.request(1, OpCode.SET_ACL, body))

    def change(self):
        return self.write(self.frames.set(1, b"/a", b"x") + self.frames.create(2, b"/a/b"))


@pytest.fixture
def make(make_cluster, frames):
    return lambda: Scene(make_cluster(), frames)


@pytest.mark.parametrize("by", ["acl", "login"])
@catches(
    rewritten(ClientWatches._conceal, "if bits & _ONE_SHOT", "if False"),
    rewritten(
        ClientWatches.fire, "notified.get(watcher, _THROUGH_RECURSIVE)", "_THROUGH_RECURSIVE"
    ),
)
def test_a_one_shot_watch_fires_when_its_client_may_read_again(make, frames, by):
    """Once, also beside a recursive watch."""
    scene = make()
    scene.reader.ask(frames.get(1, b"/a", watch=True) + frames.children(2, b"/a", watch=True))
    scene.reader.ask(
        frames.on_watches(3, OpCode.ADD_WATCH, b"/", AddWatchMode.PERSISTENT_RECURSIVE)
    )
    assert scene.set_acl(CLOSED) == []
    assert scene.change() == [(EventType.CREATED, b"/a/b")]
    if by == "acl":
        events = scene.set_acl(OPEN)
    else:
        events = [reply.event for reply in scene.reader.ask(frames.auth())[1:]]
    assert (events, len(scene.watches)) == ([CHANGED, CHILDREN], 1)


def test_an_acl_fires_no_one_shot_watch_that_has_missed_nothing(make, frames):
    """As in ZooKeeper."""
    scene = make()
    scene.reader.ask(frames.get(1, b"/a", watch=True))
    assert scene.set_acl(CLOSED) + scene.set_acl(OPEN) == []
    assert scene.change() == [CHANGED]


@catches(
    rewritten(ClientWatches.fire, "elif is_granted and", "elif False and"),
    rewritten(ClientWatches._conceal, "self._notified[watcher] = 0", "pass"),
)
def test_a_one_shot_watch_hears_of_a_deletion_whatever_the_acl(make, frames):
    """A lock's waiter would otherwise sleep for ever. A persistent watch hears nothing."""
    scene = make()
    scene.reader.ask(frames.children(1, b"/a", watch=True))
    scene.reader.ask(frames.on_watches(2, OpCode.ADD_WATCH, b"/a", AddWatchMode.PERSISTENT))
    scene.set_acl(CLOSED)
    assert scene.write(frames.delete(1, b"/a")) == [DELETED]
    assert scene.write(frames.create(1, b"/a", acl=CLOSED) + frames.delete(2, b"/a")) == []


@pytest.mark.parametrize(
    ("path", "mode", "expected"),
    [
        (b"/a", AddWatchMode.PERSISTENT, [CHANGED, CHILDREN]),
        (b"/", AddWatchMode.PERSISTENT_RECURSIVE, [CHANGED]),
    ],
)
@catches(rewritten(ClientWatches._readmit, "if not _is_own(watcher)", "if False"))
def test_a_persistent_watch_reports_a_znode_that_is_readable_again(
    make, frames, path, mode, expected
):
    """Curator's cache then reads it. Until then it gets nothing, and never an unknown event."""
    scene = make()
    scene.reader.ask(frames.on_watches(1, OpCode.ADD_WATCH, path, mode))
    assert scene.set_acl(CLOSED) + scene.write(frames.set(1, b"/a", b"x")) == []
    assert scene.set_acl(OPEN) == expected


@catches(rewritten(DeferredWatches.deliver, "in self._acls", "in ()"))
def test_the_acl_of_a_multi_counts_when_the_multi_succeeds(make, frames):
    """Groups set ACLs in that way."""
    scene = make()
    scene.reader.ask(frames.on_watches(1, OpCode.ADD_WATCH, b"/a", AddWatchMode.PERSISTENT))
    deferred = DeferredWatches(scene.watches)
    deferred.report_acl(b"/a", 9, Acl((Entry(31, "sasl", "ann"),)), OPEN_ACL)
    assert scene.write(frames.ping()) == []
    deferred.deliver()
    assert scene.write(frames.ping()) == [CHANGED, CHILDREN]
