"""Moves in groups of more than one node: what only one node knows must decide nothing."""

from collections.abc import Callable
from itertools import islice

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import OWNER, ROUTING, SUPERVISOR, Caller, Namespace, page, reshard

NAMES = [b"/p/%02d" % number for number in range(40)]


@pytest.fixture
def space() -> Namespace:
    """The first of two groups has /p with 40 children."""
    space = Namespace(*[Tree(packing=Packing(8, 4, 4, 2)) for _ in range(2)])
    space.create(b"/p", *NAMES, data=b"old")
    return space


def loaded(tree: Tree) -> Tree:
    copy = Tree()
    copy.restore(list(tree.snapshot()))
    copy.begin_batch(tree.time_ms, 2)
    return copy


class Roaming(Caller):
    """A supervisor whose first read is lost, and answered by another node; then it comes back."""

    def __init__(self, tree: Tree, other: Callable[[], Tree]) -> None:
        super().__init__(tree, SUPERVISOR)
        self._other, self._owner = other, OWNER

    def ask(self, part: wire.Part) -> wire.Reply:
        reply, out = super().ask(part), []
        if self._owner != OWNER:
            return reply
        other = self._other()
        session = other.attach_session(
            self.id, ROUTING, 10_000, OWNER._replace(node=2), (SUPERVISOR,)
        )
        other.read(session, part.frame(1), None, out)
        self._owner = OWNER._replace(connection=2)
        self.tree.attach_session(self.id, ROUTING, 10_000, self._owner, (SUPERVISOR,))
        return wire.decode_reply(out[0])

    def send(self, part: wire.Part) -> wire.Reply:
        out: list[bytes] = []
        self.tree.apply_frames(self.id, self._owner, part.frame(1), 1_000, out)
        return wire.decode_reply(out[0])


def test_a_copy_is_not_continued_from_a_slice_that_was_lost(space: Namespace) -> None:
    """That slice reached further than the other node's, so the znodes between would be lost."""

    def later() -> Tree:
        space.clients[1].do(wire.set_data(b"/p", bytes(400)))
        return loaded(space.trees[1])

    space.supervisors[1] = Roaming(space.trees[1], later)
    space.clients[1].do(reshard(b"/p", 2))
    for _ in range(3):
        space.mover(1).move(b"/p")
        space.mover(2).sweep()
    assert [space.clients[2].get(path).error for path in NAMES] == [0] * len(NAMES)


def test_a_sweep_is_not_continued_from_a_reply_that_was_lost(space: Namespace) -> None:
    """A stray that stayed would be taken for a znode of this group, and be served."""
    space.clients[1].do(reshard(b"/p", 2))
    space.mover(1).move(b"/p")
    roaming = Roaming(space.trees[1], lambda: lagging)
    lagging, deposed = loaded(space.trees[1]), space.mover(1)
    list(islice(deposed.steps(deposed.mover.sweep()), 3))
    space.supervisors[1] = roaming
    space.mover(1).sweep()
    assert [path for path in space.trees[1].znodes if path.startswith(b"/p/")] == []


def test_a_quota_that_is_set_again_after_moves_counts_alike_on_all_nodes(space: Namespace) -> None:
    """A deleted quota is counted for a while, except on a node that has loaded a snapshot."""
    client, top = space.clients[1], b"/zookeeper/quota/p"
    stats = top + b"/zookeeper_stats"
    client.do(wire.create(top), wire.create(stats), wire.delete(stats))
    space.clients[1].do(reshard(NAMES[0], 2))
    space.mover(1).move(NAMES[0])
    space.clients[2].do(wire.set_data(NAMES[0], b"much longer"))
    space.reshard(NAMES[0], 1)
    other = loaded(client.tree)
    client.do(wire.create(stats))
    other.apply_frames(client.id, OWNER, wire.create(stats).frame(1), 1_000, None)
    assert other.digest() == client.tree.digest()


def test_a_child_that_was_made_again_is_counted_once(space: Namespace) -> None:
    """Its first place in a page of siblings is not walked."""
    source = space.clients[1]
    source.do(wire.delete(NAMES[9]), wire.create(NAMES[9]))
    source.do(reshard(b"/p", 2, b"\0"))
    space.mover(1).move(b"/p")
    counts = [int.from_bytes(each.ask(page(b"/p")).body[-12:-8]) for each in space.clients.values()]
    assert sum(counts) == len(NAMES)
