"""The rule engine: operators, fixpoint, strata, limits and deliveries."""

import random
import runpy

import pytest

from quorate.errors import InvalidClass, UsageError
from quorate.lab.simulation.rules import Peers
from quorate.merging.rules import Channel, Output, Program, Scratch, Table
from support import ROOT


class Store(Program):
    put, drop = Scratch("key value"), Scratch("key")
    held, later = Table("key value", key="key"), Scratch("key")
    seen = Output("when rows")

    @held.upsert
    def store(self, put):
        yield put

    @held.delete
    def remove(self, drop, held):
        if held.key == drop.key:
            yield held

    @later.next
    def defer(self, put):
        yield (put.key,)

    @seen.now
    def look(self, *, put, later, held):
        if put or later:
            yield "now" if put else "next", tuple(held)


def test_bl_4_deferred_rules_take_effect_together_in_the_next_step():
    """An upsert replaces by key, a delete removes, and a scratch lasts one step."""
    peers = Peers(Store)
    peers.insert("a", "held", "x", 1)
    peers.insert("a", "put", "x", 2)
    assert [row for _, row in peers.outputs["a"]] == [("now", (("x", 1),)), ("next", (("x", 2),))]
    peers.insert("a", "put", "y", 3)
    peers.insert("a", "drop", "x")
    assert peers.rows("a", "held") == [("y", 3)]


@pytest.mark.parametrize("seed", range(20))
def test_bl_4_negation_sees_the_whole_fixpoint(seed):
    """The complement of a closure equals Warshall's, though its rule is written first."""

    class Closure(Program):
        graph, reach, apart = Scratch("edges"), Scratch("a b"), Table("a b")

        @apart.now
        def negate(self, graph, *, reach):
            yield from ((a, b) for a in range(7) for b in range(7) if (a, b) not in reach)

        @reach.now
        def join(self, reach, reach_):
            if reach.b == reach_.a:
                yield reach.a, reach_.b

        @reach.now
        def begin(self, graph):
            yield from graph.edges

    pairs = [(a, b) for a in range(7) for b in range(7)]
    edges = set(random.Random(seed).sample(pairs, 9))
    peers = Peers(Closure)
    peers.insert("a", "graph", tuple(edges))
    for via in range(7):
        edges |= {(a, b) for a, b in pairs if {(a, via), (via, b)} <= edges}
    assert set(peers.rows("a", "apart")) == set(pairs) - edges


def counting(operator, end, calls):
    def begin(self, start):
        yield start

    def count(self, n):
        calls.append(n.n)
        if n.n != end:
            yield (n.n + 1,)

    n = Scratch("n")
    rules = {"begin": n.now(begin), "count": getattr(n, operator)(count)}
    Peers(type("P", (Program,), {"start": Scratch("n"), "n": n, **rules})).insert("a", "start", 0)


def test_bl_4_the_fixpoint_is_semi_naive():
    """A recursive rule sees each row once."""
    counting("now", 50, calls := [])
    assert calls == list(range(51))


@pytest.mark.parametrize("operator", ["now", "next"])
def test_endless_rules_are_stopped(operator):
    """Within a step, and across steps."""
    with pytest.raises(UsageError, match="after 1000"):
        counting(operator, -1, [])


@pytest.mark.parametrize(
    ("operator", "function", "message"),
    [
        ("now", lambda self, *, t: (yield), "all of its own rows"),
        ("now", lambda self, typo: (yield), "typo, which is no collection"),
        ("send", lambda self, t: (yield), "t takes now, next"),
        ("now", lambda t: (yield), "must take self"),
        ("now", lambda self, t: t, "yields rows"),
    ],
)
def test_a_wrong_program_is_refused(operator, function, message):
    """Before it runs, and with the reason."""
    table = Table("x")
    with pytest.raises(InvalidClass, match=message):
        Peers(type("P", (Program,), {"t": table, "rule": getattr(table, operator)(function)}))


@pytest.mark.parametrize(
    "row",
    [("held", "x", 2), ("put", "x"), ("put", "x", []), ("put", "x", float("nan")), ("later", "x")],
)
def test_a_wrong_row_changes_nothing(row):
    """A second row for a key, a wrong shape or value, or a collection that is no input."""
    peers = Peers(Store)
    peers.insert("a", "put", "x", 1)
    with pytest.raises(UsageError, match=row[0]):
        peers.insert("a", *row)
    assert peers.rows("a", "held") == [("x", 1)]


def test_bl_11_channels_are_best_effort_reliable_or_ordered():
    """Only an ordered channel is neither lost, repeated nor reordered, and a seed repeats a run."""

    def received(*, ordered=False, **faults):
        class Pipe(Program):
            say, wire, got = Scratch("n"), Channel("to n", ordered=ordered), Output("n")
            send = wire.send(lambda self, say: (yield "b", say.n))
            show = got.now(lambda self, wire: (yield wire[1:]))

        peers = Peers(Pipe, **faults)
        for n in range(40):
            peers.insert("a", "say", n)
        peers.deliver()
        return [row.n for _, row in peers.outputs["b"]]

    assert set(received(loss=0.3)) < set(received()) == set(range(40))
    assert len(received()) > 40
    assert sorted(received()) != received() == received() != received(seed=2)
    assert received(ordered=True, loss=0.3) == list(range(40))


def test_bl_4_shortest_paths(capsys):
    """The example replaces a direct link with a cheaper way, in a graph with a cycle."""
    runpy.run_path(str(ROOT / "examples/rules/shortest_paths.py"), run_name="__main__")
    assert (
        capsys.readouterr().out == "a -> b costs 1\na -> b -> c costs 2\na -> b -> c -> d costs 4\n"
    )
