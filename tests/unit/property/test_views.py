"""Views against copies of the answers that were taken at their cuts."""

from random import Random

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.cuts import VIEW_IDLE_MS
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from quorate.tree.cuts.cuts import sweep_views
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import Caller
from support.views import cut, in_view

PATHS = [b"/a", b"/b", b"/a/0/x", *[b"/%c/%d" % (top, n) for top in b"ab" for n in range(10)]]
READS = (
    *(OpCode.GET_DATA, OpCode.EXISTS, OpCode.GET_ACL),
    *(OpCode.GET_CHILDREN2, OpCode.GET_ALL_CHILDREN_NUMBER),
)


def answers(caller, number=0):
    found = {}
    for path in [b"/", *PATHS]:
        for opcode in READS:
            part = wire.get(opcode, path, watch=False)
            reply = caller.ask(in_view(number, part) if number else part)
            body = reply.body
            if opcode == OpCode.GET_CHILDREN2 and not reply.error:
                reader = Reader(body)
                body = (sorted(reader.strings()), body[reader.at :])
            found[path, opcode] = (reply.error, body)
    return found


def some_write(rng):
    path, data = rng.choice(PATHS), rng.randbytes(rng.randrange(5))
    create = wire.create(path, data, flags=int(rng.random() < 0.1 and len(path) > 2))
    return rng.choice([create, create, wire.set_data(path, data), wire.delete(path)])


@pytest.mark.parametrize("seed", range(10))
def test_every_view_equals_a_copy_from_its_cut(seed):
    """Whatever is written, undone, packed, expired or dropped later, a view's answers stay."""
    rng, tree = Random(seed), Tree(packing=Packing(4, 4, 2, 2))
    reader, writer, copies, now_ms = Caller(tree), Caller(tree), {}, 0
    writer.do(wire.create(b"/a", b""), wire.create(b"/b", b""))
    for step in range(1, 300):
        if rng.random() < 0.04:
            assert cut(reader, step).is_accepted
            copies[step] = answers(reader)
        elif rng.random() < 0.02:
            tree.expire_session(writer.id)
            writer = Caller(tree)
        elif rng.random() < 0.02:
            now_ms += VIEW_IDLE_MS
            sweep_views(tree.state, now_ms)
            copies = {number: copy for number, copy in copies.items() if rng.random() < 0.6}
        else:
            parts = [some_write(rng) for _ in range(rng.choice([1, 1, 3]))]
            writer.send(parts[0] if len(parts) == 1 else wire.multi(parts))
            tree.fold_changes()
        for number in copies:  # keeps it open
            reader.ask(in_view(number, wire.get(OpCode.EXISTS, b"/", watch=False)))
        if step % 50 == 49:
            for number, copy in copies.items():
                assert answers(reader, number) == copy
