"""Views against a model, with a cut at any step of a move, and writes between all steps."""

from random import Random

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import STAT_CURSOR, read_page
from quorate.protocol.jute import Reader
from quorate.protocol.shards import is_within, read_map
from quorate.protocol.zookeeper import STAT, ErrorCode, OpCode
from quorate.tree.groups import listings
from quorate.tree.paths import parent_of
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import Namespace, Waits, page, reshard
from support.views import cut, in_view

pytestmark = pytest.mark.long

TOPS = [b"/a", b"/a/b", b"/a/b/c"]
PATHS = [*TOPS, *[b"%b/%d" % (top, number) for top in TOPS for number in range(5)], b"/a/b/0/x"]


def write(space, model, rng):
    path, data = rng.choice(PATHS), rng.randbytes(2)
    if path not in model:
        part = wire.create(path, data)
    elif path in TOPS or rng.random() < 0.5:
        part = wire.set_data(path, data)
    else:
        part, data = wire.delete(path), None
    for client in space.clients.values():
        reply = client.send(part)
        if not isinstance(reply, Waits) and not reply.error:
            model[path] = data
            if data is None:
                del model[path]
            return


def listed(client, number, path, between):
    """The names, and the Stat of the last page."""
    names, cursor = [], b""
    while True:
        reply = client.ask(in_view(number, page(path, cursor)))
        assert not reply.error
        found = read_page(Reader(reply.body))
        names, cursor = names + found.names, found.cursor
        if not cursor:
            return set(names), STAT.unpack(reply.body[-STAT.size :])
        between()


def check(space, number, model, between):
    clients = space.clients
    (encoded,) = {c.ask(in_view(number, wire.Part(OpCode.MAP, b""))).body for c in clients.values()}
    shards = read_map(Reader(encoded))
    for path in PATHS:
        get = wire.get(OpCode.GET_DATA, path, watch=False)
        replies = {group: client.ask(in_view(number, get)) for group, client in clients.items()}
        own = replies.pop(shards.owner_of(path))
        assert {reply.error for reply in replies.values()} == {ErrorCode.MOVED}
        if path not in model:
            assert own.error == ErrorCode.NO_NODE
            continue
        assert (own.error, Reader(own.body).string()) == (0, model[path])
        children = {each[len(path) + 1 :] for each in model if parent_of(each) == path}
        listers = shards.groups if path in shards.spread else [shards.owner_of(path)]
        pages = [listed(clients[group], number, path, between) for group in listers]
        assert sorted(name for names, _ in pages for name in names) == sorted(children)
        assert sum(stat[9] for _, stat in pages) == len(children)
        if path in shards.spread:  # as the client sums them
            stats = [c.ask(in_view(number, page(path, STAT_CURSOR))) for c in clients.values()]
            stats[shards.owner_of(path) - 1] = own
            assert sum(STAT.unpack(each.body[-STAT.size :])[9] for each in stats) == len(children)
        count = in_view(number, wire.get(OpCode.COUNT, path, watch=False))
        counts = [Reader(client.ask(count).body, 8).int64() for client in clients.values()]
        assert sum(counts) == len([each for each in model if is_within(each, path)]) - 1


@pytest.mark.parametrize("seed", range(20))
def test_a_view_outlasts_moves(seed, monkeypatch):
    """Owners, data, listings of several pages and counts are as of the cut, after any sweep."""
    monkeypatch.setattr(listings, "PAGE_BYTES", 10)
    rng, space = Random(seed), Namespace(*[Tree(packing=Packing(4, 4, 2, 2)) for _ in range(3)])
    space.create(*PATHS)
    model, models = dict.fromkeys(PATHS, b""), {}

    def between(*_):
        write(space, model, rng)
        for tree in space.trees.values():
            tree.fold_changes()

    def step(*_):
        between()
        if rng.random() < 0.12:
            number = len(models) + 1
            models[number] = dict(model)
            for client in space.clients.values():
                assert cut(client, number, after_ms=50).is_accepted

    for _ in range(4):
        path, shards = rng.choice(TOPS), space.trees[1].state.group.shards
        source, ranges = shards.owner_of(path), b""
        if rng.random() < 0.4:
            owners = shards.owners_of_ranges(path)
            source = owners[rng.randrange(256)]
            ranges = bytes([n for n in range(256) if owners[n] == source and rng.random() < 0.6])
        target = rng.choice([group for group in space.trees if group != source])
        space.clients[source].do(reshard(path, target, ranges))
        mover = space.mover(source)
        mover.move(path, step)
        while space.trees[source].state.group.moves.sweeps:
            for _ in mover.steps(mover.mover.sweep()):
                step()
    for number, then in models.items():
        check(space, number, then, between)
