"""Queries of replicated objects in views."""

from __future__ import annotations

from quorate import command, query
from quorate.client.core import calls
from quorate.protocol.zookeeper import ErrorCode
from quorate.protocol.zookeeper_client import Part
from support.group_trees import Caller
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
