"""The CALM analysis, against examples and against what random programs really do."""

import json
import random
import runpy
import sys
import textwrap
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import pytest
from click.testing import CliRunner

from quorate import merging
from quorate.cli.main import cli
from quorate.errors import InvalidClass
from quorate.lab.lessons.carts import CLICKS, REPLICAS, Destructive, Disorderly, Monotone, ordered
from quorate.lab.mutants.calm import analysis_misses_a_negation
from quorate.lab.simulation.rules import Peers
from quorate.merging import calm
from quorate.merging.rules import Channel, Program, Table
from quorate.objects.loading import import_classes
from support import ROOT
from support.mutants import catches
from support.tiers import sweep

HEAD = """
import functools, math, time
from dataclasses import dataclass, field
from quorate.merging import Count, Flag, Map, Set, Versioned, sealed
from quorate.merging.rules import *
LIMIT, SEEN = 3, []
def double(n): return math.floor(2 * n)
def clock(): return time.time()
"""
CLASS = """
@dataclass
class C:
    s: Set[int] = field(default_factory=Set)
    n: Count = field(default_factory=Count)
    f: Flag = field(default_factory=Flag)
    m: Map[int, Count] = field(default_factory=Map)
    v: Versioned[int] = field(default_factory=Versioned)
    def _size(self): return len(self.s)
    def _bump(self): self.n.add(1)
    @property
    def _full(self): return self.n.at_least(LIMIT)
    @functools.cache
    def _cached(self): return self._full
    def ask(self, x, other: "C" = None):
"""
BODIES = {
    "monotone": [
        "self.m[x.lower()].add(double(LIMIT))",
        "if x < 0: raise ValueError(f'{x}')\nself._bump()",
        "for k, n in x.items(): self.m[k].add(n)",
    ],
    "asynchronous": [
        "return self._full and x in self.s or self.f.is_set()",
        "c = self.m[x]\nreturn c.at_least(2)",
        "return all(k in self.s for k in x)",
        "return any(self.m[k].at_least(x) for k in self.m)",
        "if self._full: self.f.set()",
        "for k in self.m: self.s.add(k)",
        "if not x: return False\nreturn self._full",
    ],
    "non-monotone": [
        "return x not in sealed(self).s",
        "sealed(self)\nreturn self._size() + self.n.so_far()",
        "final = sealed(self)\nreturn {k: n.so_far() for k, n in final.m.items()}",
        "return {k: n.so_far() for k, n in sealed(self).m.items()}",
        "return max(sealed(self).s.so_far()) + 1",
    ],
    "divergent": [
        *(
            f"return {each}"
            for each in (
                *("self.n.so_far()", "self._size()", "x not in self.s", "self.v.siblings()"),
                *("not self._full", "self._full == False", "1 - self._full", "f'{self.s}'"),
                *("0 if self._full else 1", "self._full and 5 or 7", "[k for k in self.s]"),
                *("all(k > 0 for k in self.s)", "getattr(self, x)", "x(self)", "self._cached()"),
                *("self.ask(x)", "len(other.s)", "lambda: not self._full", "SEEN", "later"),
                *("self.n.at_least(self._size())", "self.__dict__", "self._full in x"),
                *("(x and sealed(self).f.is_set(), len(self.s))", "eval(x)"),
            )
        ),
        "if self._full: return\nself.f.set()",
        "if self._full: pass\nelse: self.f.set()",
        "if self._full: self._bump()",
        "if self._full: self.n.add(1)",
        "self._full or self.f.set()",
        "any(self.s.add(k) or k for k in self.m)",
        "assert self._full",
        "self.s = x",
        "del self.m[x]",
        "self.s.add(clock())",
        "for k in self.s: self.f.set()\nreturn k",
        "for k in x:\n  if k: return not t\n  t = self._full",
        "t = False\nif x: t = self._full\nreturn not t",
        "if x: sealed(self)\nreturn len(self.s)",
        "n = len(self.s)\nsealed(self)\nreturn n",
        "try: sealed(self)\nexcept Exception: pass\nreturn len(self.s)",
        "sealed(self)\nreturn len(other.s)",
        "g = (sealed(self).f.is_set() for k in x)\nreturn len(self.s)",
    ],
}


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    numbers = count()

    def load(text):
        file = tmp_path / f"analysed_{next(numbers)}.py"
        file.write_text(HEAD + text)
        sys.path_importer_cache.pop(str(tmp_path), None)
        return next(import_classes(f"{file}:C"))

    yield load
    for number in range(next(numbers)):
        sys.modules.pop(f"analysed_{number}", None)


def with_body(body):
    return CLASS + textwrap.indent(body, " " * 8)


@pytest.mark.parametrize(("label", "body"), [(k, b) for k, each in BODIES.items() for b in each])
def test_bl_5_a_method_gets_its_label(load, label, body):
    """Negation is found in any spelling, and what is not understood is divergent."""
    report = calm.analyse(load(with_body(body)))
    assert report.labels["ask"] == label
    assert list(report.labels) == [*"snfmv", "ask"]


def test_bl_8_a_method_that_is_not_monotone_is_rejected(load):
    """With its file and line; a threshold passes."""
    assert calm.checked(good := load(with_body("return self._full"))) is good
    line = (HEAD + CLASS).count("\n") + 1
    with pytest.raises(InvalidClass, match=rf"analysed_1.py:{line}: ask: `not self._full`"):
        calm.checked(load(with_body("return not self._full")))
    with pytest.raises(InvalidClass, match="n: int does not merge"):
        calm.checked(load("@dataclass\nclass C:\n  n: int"))


@pytest.mark.parametrize(
    ("value", "is_understood"),
    [
        *((each, True) for each in ("double(LIMIT)", "self.address", "self.ONE")),
        *((each, False) for each in ("clock()", "len(SEEN)", "self.kept.pop()", "id(t)", "later")),
        ("len(SEEN) + sum(SEEN for SEEN in t)", False),
    ],
)
def test_a_rule_with_hidden_state_is_not_called_monotone(load, value, is_understood):
    """Constants and pure helpers are understood."""
    text = "class C(Program):\n ONE, kept, t = 1, [], Table('x')\n @t.now\n def r(self, t): yield "
    labels = calm.analyse(load(f"{text}{value},")).labels
    assert labels == {"t": "monotone" if is_understood else "divergent"}


def random_program(rng):
    lines = ["class C(Program):", "go, c0, c1 = Scratch('to n'), Channel('to n'), Channel('to n')"]
    lines += [f"@c{n}.send\n def s{n}(self, go): yield 'b', go.n + {n}" for n in (0, 1)]
    for n in range(2, 7):
        kind = rng.choice(["Table", "Table", "Output"])
        lines.append(f"c{n} = {kind}('to n')")
        for operator in [
            rng.choice(["now", "next"]),
            *["delete"] * (kind == "Table" and rng.random() < 0.2),
        ]:
            a, b = (f"c{each}" for each in rng.sample(range(n), 2))
            more, test = rng.choice(
                [("", "1"), ("", "1"), (b, f"{a} == {b}"), (f"*, {b}", f"{a} not in {b}")]
            )
            lines.append(
                f"@c{n}.{operator}\n def {operator}{n}(self, {a}, {more}):\n  if {test}: yield {a}"
            )
    return "\n ".join(lines)


@pytest.mark.long
@pytest.mark.parametrize("programs", [25, pytest.param(500, marks=pytest.mark.long)])
@catches(analysis_misses_a_negation)
def test_bl_5_whatever_diverges_in_a_random_program_is_labelled_divergent(
    load, programs, pytestconfig
):
    """Each program runs under six orders of delivery."""
    rng, diverged = random.Random(0), 0
    for _ in sweep(pytestconfig, range(programs), lambda: diverged and programs > 25):  # noqa: B023
        report = calm.analyse(program := load(text := random_program(rng)))
        outcomes = []
        for seed in range(6):
            peers = Peers(program, seed)
            for n in range(3):
                peers.insert("a", "go", "b", n)
            peers.deliver()
            tables = [name for name, kind in report.kinds.items() if kind == "table"]
            outcomes.append(
                {*peers.outputs["b"], *((t, r) for t in tables for r in peers.rows("b", t))}
            )
        differing = {name for each in outcomes for name, _ in each ^ outcomes[0]}
        assert differing <= set(report.divergent), text
        diverged += bool(differing)
    assert diverged


def visits(cart):
    """What differed between any two replicas or runs, and the log entries of a run."""
    seen = {"receipt": set(), "cart": set()}
    for seed in range(10):
        peers = Peers(cart, seed)
        for click in CLICKS:
            peers.insert("shopper", "click", *click)
        peers.deliver()
        seen["receipt"] |= {tuple(peers.outputs[at]) for at in REPLICAS}
        seen["cart"] |= {tuple(peers.rows(at, "cart")) for at in REPLICAS}
    assert (("receipt", (("jam",),)),) in seen["receipt"]
    return [name for name, each in seen.items() if len(each) > 1], peers.log_entries


@catches(analysis_misses_a_negation)
def test_bl_6_the_carts_diverge_where_the_analysis_says():
    """Only the destructive cart in its contents; the disorderly one at its checkout."""
    for cart, names in {
        Destructive: ["receipt", "cart"],
        Disorderly: ["receipt"],
        Monotone: [],
    }.items():
        assert calm.analyse(cart).divergent == names
        assert visits(cart) == (names, 0)


@pytest.mark.parametrize(("cart", "entries"), [(Destructive, 4), (Disorderly, 4), (Monotone, 0)])
def test_bl_7_ordering_what_the_analysis_names_ends_divergence(cart, entries):
    """Ordering everything costs four entries for any cart."""
    repaired = ordered(
        cart, *(name for each in calm.analyse(cart).points for name in each.channels)
    )
    assert calm.analyse(repaired).labels["receipt"] == (
        "non-monotone" if entries else "asynchronous"
    )
    assert visits(repaired) == ([], entries)
    assert visits(ordered(cart, "action", "checkout")) == ([], 4)


@pytest.mark.long
def test_the_example_of_carts(capsys):
    """Only the first two go wrong, and only without the log."""
    runpy.run_path(str(ROOT / "examples/rules/carts.py"), run_name="__main__")
    lines = capsys.readouterr().out.splitlines()
    assert [": 0 of 20" in line for line in lines] == [False, True, False, True, True]


def test_bl_5_the_command_lists_points_with_their_rule(load, tmp_path):
    """JSON has file and line, divergence exits with 1, and code stays text in the page."""
    run = lambda *words: CliRunner().invoke(cli, ["calm", *words], standalone_mode=False)
    result = run("quorate.learn.carts:Disorderly", "--json")
    (point,) = json.loads(result.stdout)["points"]
    assert (result.return_value, point["name"]) == (1, "bill")
    assert "receipt.now" in Path(point["file"]).read_text().splitlines()[point["line"] - 1]
    assert run("quorate.learn.carts:Monotone").return_value == 0
    cls = load(with_body("return '<script>' not in self.s"))
    run(f"{cls.__module__}:C", "--html", str(page := tmp_path / "new" / "c.html"))
    assert "&lt;script&gt;" in page.read_text()


def test_a_helper_that_raises_under_a_threshold_is_a_point_of_order():
    """What follows its call runs or not, depending on what has arrived."""

    @dataclass
    class Meter:
        used: merging.Count

        def _refuse(self):
            raise ValueError

        def use(self):
            if self.used.at_least(1):
                self._refuse()
            self.used.add()

    assert calm.analyse(Meter).labels["use"] == "divergent"


def test_a_key_that_two_messages_may_claim_is_a_point_of_order():
    """Each peer would keep the first to arrive."""

    class Register(Program):
        put = Channel("to name value")
        stored = Table("name value", key="name")

        @stored.now
        def keep(self, put):
            yield put.name, put.value

    assert calm.analyse(Register).divergent == ["stored"]
