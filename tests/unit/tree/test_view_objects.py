"""Queries of replicated objects in views."""

from __future__ import annotations

from quorate import command, monotonic_ms, query
from quorate.client.core.recipes import calls
from quorate.objects.classes import register
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.protocol.zookeeper_client import Part
from quorate.tree.objects.classes import switch_to
from quorate.tree.tree import Tree
from support.group_trees import Caller, Namespace
from support.object_replicas import host_with
from support.shop import Stock, StockV2
from support.story_replica import Replica
from support.views import cut, in_view, read_at


class Tally:
    def __init__(self) -> None:
        self.items: list[int] = []

    @command
    def add(self, item: int) -> None:
        self.items.append(item)

    @query
    def total(self) -> int:
        return sum(self.items)

    @query
    def time_ms(self) -> int:
        return monotonic_ms()


def test_a_query_sees_the_object_as_it_was_at_the_cut():
    """Before its first call, and between calls; a copy that was in doubt is refused."""
    replica = Replica(Tally)
    me, kind = Caller(replica.tree), replica.kind
    asked = kind.interface.methods["total"].encode((), {})
    request = calls.query(b"/t", "/t", kind.name.encode(), asked)
    part, then = Part(request.opcode, request.body), {}
    for number in range(1, 5):
        assert cut(me, number, after_ms=100_000).is_accepted
        then[number] = (me.ask(part).body, me.get(b"/t").body)
        if number == 4:
            replica.tree.host.doubts[b"/t"] = 0
            replica.mark()
            del replica.tree.host.doubts[b"/t"]
        else:
            replica.call("/t", "add", (number,), {}, number)
    assert len(set(then.values())) == 4
    for number in (1, 2, 3):
        assert (me.ask(in_view(number, part)).body, read_at(me, number, b"/t").body) == then[number]
    assert me.ask(in_view(4, part)).error == ErrorCode.OBJECT_NOT_KEPT


def test_a_view_keeps_an_object_that_has_moved_and_whose_class_is_upgraded():
    """A multiRead shows it too; a query gets the old state as the new class converts it."""
    space = Namespace(*[Tree(host=host_with(Stock, StockV2)) for _ in range(2)])
    me, kind = space.clients[1], register(Stock, is_checked=False)
    for tree in space.trees.values():
        tree.switch(switch_to(tree.state, kind, 1), 1, 0)
    where, methods = (b"/p/o", "/p/o", kind.name.encode()), kind.interface.methods
    put = calls.command(*where, methods["put"].encode(("pen", 7), {}), 1, b"")
    total = calls.query(*where, methods["total"].encode((), {}))
    both = [wire.get(OpCode.GET_DATA, b"/p/o"), wire.get(OpCode.GET_CHILDREN, b"/p")]
    reads = [Part(total.opcode, total.body), Part(OpCode.MULTI_READ, wire.multi(both).body)]
    space.create(b"/p")
    me.do(Part(put.opcode, put.body))
    then = [me.ask(part).body for part in reads]
    assert cut(me, 1).is_accepted
    me.do(Part(put.opcode, put.body), wire.create(b"/p/later"))
    space.reshard(b"/p", 2, force=True)
    assert not me.tree.state.objects
    assert [me.ask(in_view(1, part)).body for part in reads] == then
    me.tree.switch(switch_to(me.tree.state, register(StockV2, is_checked=False), 1), 1, 0)
    assert methods["total"].read(me.ask(in_view(1, reads[0])).body) == 7 + 1


def test_a_view_keeps_the_clock_of_an_object_that_has_moved():
    """Also once the object has changed, and the view has a copy."""
    space, kind = Namespace(*[Tree(host=host_with(Tally)) for _ in range(2)]), register(Tally)
    for tree in space.trees.values():
        tree.switch(switch_to(tree.state, kind, 1), 1, 0)
    methods, where = kind.interface.methods, (b"/p/t", "/p/t", kind.name.encode())
    adding = calls.command(*where, methods["add"].encode((1,), {}), 1, b"")
    asking = calls.query(*where, methods["time_ms"].encode((), {}))
    add, ask = (Part(each.opcode, each.body) for each in (adding, asking))
    space.trees[1].begin_batch(50_000, 2)
    space.clients[1].do(wire.create(b"/p"), add)
    space.reshard(b"/p", 2)
    me = space.clients[2]
    assert cut(me, 1).is_accepted
    then = me.ask(ask).body
    me.do(add)
    assert me.ask(in_view(1, ask)).body == then
