"""Finds cycles in the wait-for graph, whose edges are known to the workers of the actors in it.

A vertex is a job at an actor. A running job waits for its calls, and a queued one for the jobs that
hold its actor. A search asks each vertex's worker for its edges, with the pseudo-query ``WAITS``.
An edge lasts until its target ends, and a job that has ended has no edges. So a cycle is a true
deadlock, although its edges were read at different times.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple, TypeAlias

from quorate.client.core.actors.caller import Caller, Then
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Age, Reply
from quorate.errors import QuorateError
from quorate.objects.wire import RESULT
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor

WAITS: Final = b".waits "
"""Is followed by a ``Vertex``, and answered with those for which it waits."""
BREAK: Final = b".break "
"""Is followed by a ``Vertex`` and a reason. A holder is undone, and a queued call fails."""
HOOK: Final[Age] = (0, "")
"""The age of ``__aenter__`` and ``__aexit__``, which cannot be undone."""

PERIOD_MS_MIN: Final = 50
PERIOD_MS_MAX: Final = 1_000
VERTICES_MAX: Final = 10_000
_TIMEOUT_MS: Final = 2_000


class Vertex(NamedTuple):
    """A job, by its id. It has an ``age`` if it is waited for as the holder of some actor."""

    actor: Actor
    job: str
    age: Age | None = None


Graph: TypeAlias = dict[Vertex, list[Vertex] | None]
"""The edges of each vertex; None if they are unknown, as beyond ``VERTICES_MAX``."""


def explore(caller: Caller, start: Iterable[Vertex]) -> Steps[Graph]:
    """Collect the part of the graph that can be reached from ``start``."""
    graph: Graph = {}
    level = list(start)
    while level:
        graph.update(dict.fromkeys(level))
        if len(graph) > VERTICES_MAX:
            break
        yield partial(_ask_all, caller, level, graph)
        found = (it for each in level for it in graph[each] or () if it not in graph)
        level = list(dict.fromkeys(found))
    return graph


def _ask_all(caller: Caller, level: list[Vertex], graph: Graph, resume: Callable[[], None]) -> None:
    pending = dict.fromkeys(level)

    def note(vertex: Vertex, reply: Reply | Exception) -> None:
        if isinstance(reply, Exception):  # the next search asks again
            graph[vertex] = []
        elif reply.answer[:1] == RESULT:
            graph[vertex] = records.decode(reply.answer[1:], list[Vertex])
        del pending[vertex]
        if not pending:
            resume()

    for vertex in level:
        _ask(caller, vertex.actor, WAITS + records.encode(vertex), partial(note, vertex))


def _ask(caller: Caller, actor: Actor, asked: bytes, then: Then) -> None:
    try:
        caller.call(actor.kind, actor.key, asked, then, is_query=True, timeout_ms=_TIMEOUT_MS)
    except QuorateError as error:
        then(error)


def cycle_through(
    graph: Mapping[Vertex, list[Vertex] | None], start: Vertex, youngest: Age | None = None
) -> list[Vertex]:
    """A shortest cycle, from the successor of ``start`` to ``start``; empty if there is none.

    With ``youngest``, it passes no younger transaction and no hook: their own searches break those.
    """
    parents, pending = {start: start}, [start]
    for vertex in pending:  # grows meanwhile
        for each in graph.get(vertex) or ():
            if each == start:
                path = [vertex]
                while path[-1] != start:
                    path.append(parents[path[-1]])
                return [*reversed(path[:-1]), start]
            is_barred = youngest and each.age and not HOOK < each.age <= youngest
            if each not in parents and not is_barred:
                parents[each] = vertex
                pending.append(each)
    return []


def break_cycle_of_hook(caller: Caller, hook: Vertex, name: str) -> Steps[None]:
    """If a hook waits for itself, undo a transaction in the cycle, or else fail its calls."""
    if not (cycle := cycle_through((yield from explore(caller, [hook])), hook)):
        return
    victims = [max(cycle, key=lambda each: each.age or HOOK)]
    if victims[0].age in (None, HOOK):  # a call that was left would start its hook again
        victims = [call for call, following in pairwise(cycle) if following.age == HOOK]
    calls = " -> ".join(str(each.actor) for each in cycle if each.age is None)
    reason = f"a cycle: {hook.actor}.{name} -> {calls}; use client.send for one of these calls"
    for each in victims:
        _ask(caller, each.actor, BREAK + records.encode((each, reason)), lambda _: None)
