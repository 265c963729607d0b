"""The story of CALM: three shopping carts under the same deliveries, with the log and without."""

from functools import partial

from quorate.consensus.inspection import MessageView, Purpose
from quorate.lab.lessons.carts import (
    CLICKS,
    REPLICAS,
    Cart,
    Destructive,
    Disorderly,
    Monotone,
    ordered,
)
from quorate.lab.lessons.run_state import Request
from quorate.lab.lessons.scripted_run import FIRST_MS, ScriptedRun
from quorate.lab.lessons.story import Breach, Script, Step, Story
from quorate.lab.mutants.calm import GROUP
from quorate.lab.simulation.properties import Kind, Property, Violation
from quorate.merging.calm import analyse
from quorate.merging.rules import Evaluator, Fact, State

_CLICK_MS = 80
_DELAYS_MS = {("2", 1): 130, ("3", 3): 190}  # by replica and click
_AGREE = Property(
    "cleared programs agree",
    Kind.SAFETY,
    "If the analysis finds nothing divergent, all replicas give the same output.",
    "Alvaro et al., CIDR 2011",
)
_RIGHT, _LATE = ["jam", "jam", "jam"], ["jam", "jam", ""]


class _Visit:
    """A shopper at node 1 makes all clicks. Each node has a replica, which reads the node's log."""

    def __init__(self, run: ScriptedRun, cart: type[Cart]) -> None:
        self._run, self._evaluator = run, Evaluator(cart)
        self._states = dict.fromkeys(REPLICAS, State())
        self.receipts = ["none"] * len(REPLICAS)
        self.divergent = analyse(cart).divergent
        first, logged = len(run.nodes[1].log), {}
        applied = dict.fromkeys(run.nodes, first)
        for click in (*CLICKS, None, None):
            messages = self._turn("1", ("click", click)) if click else []
            if click and self._evaluator.collections[messages[0][0]].ordered:
                logged[f"{click[1]}={click[2]}"] = messages
                run.ask(1, f"write {click[1]} {click[2]}")
            elif click:
                for fact in messages:
                    self._send(fact, f"{click[1]} {click[2]}")
            run.wait(_CLICK_MS)
            for node in run.nodes.values():
                for index in range(applied[node.id], node.commit):
                    fact = logged[run.labels[index + 1, node.log[index]]][node.id - 1]
                    self._turn(str(node.id), fact)
                applied[node.id] = node.commit
        self.entries = len(run.nodes[1].log) - first
        self.carts = {tuple(self._evaluator.table(s, "cart")) for s in self._states.values()}

    def _send(self, fact: Fact, text: str) -> None:
        writer, to = self._run.writer, fact[1][0]
        delay_us = _DELAYS_MS.get(fact[1][:2], 12) * 1_000
        self._run.world.after(delay_us, partial(self._arrive, fact))
        if to == "1":
            self._run.requests.append(Request("shopper", text))
            self._run.world.after(delay_us, partial(writer.reply, writer.request(1, text), "sent"))
        else:
            view = MessageView(text, Purpose.DATA, text, epoch=2)  # in a colour of its own
            number = writer.sent_view(1, int(to), view)
            self._run.world.after(delay_us, partial(writer.arrived, number))

    def _arrive(self, fact: Fact) -> None:
        self._turn(fact[1][0], fact)

    def _turn(self, address: str, fact: Fact) -> list[Fact]:
        turn = self._evaluator.turn(address, self._states[address], *fact)
        self._states[address] = turn.state
        for _, (items,) in turn.outputs:
            self.receipts[REPLICAS.index(address)] = " and ".join(items)
        return turn.messages

    def __str__(self) -> str:
        bills = [f"node {n} bills {each or 'nothing'}" for n, each in enumerate(self.receipts, 1)]
        return f"{', '.join(bills).capitalize()}. Log entries: {self.entries}."

    def step(self, what: str, why: str, receipts: list[str], entries: int) -> Step:
        """It holds if the outcome is this one, and the analysis foresaw it."""
        seen = self.receipts, self.entries, not self.divergent
        return Step(what, f"{why} {self}", lambda: seen == (receipts, entries, receipts == _RIGHT))

    def check(self) -> None:
        if not self.divergent and len(set(self.receipts)) > 1:
            raise Violation(_AGREE, str(self))


def _carts(run: ScriptedRun) -> Script:
    run.start({1: FIRST_MS})
    yield Step(
        "Each node has a replica of a cart. A shopper will add tea, remove it, add jam and pay.",
        'Outside the log, "add tea" always reaches node 2 late, and "add jam" node 3.',
        lambda: len(run.committed(1)) == 3,
    )
    run.wait(50)
    found = [analyse(cart).divergent for cart in (Destructive, Disorderly, Monotone)]
    yield Step(
        "Before anything runs, the analysis says which of three carts can diverge.",
        "The destructive cart can in its contents and its receipt, the disorderly one only in its "
        "receipt, the monotone one in nothing. Try `quorate calm quorate.learn.carts:Destructive`.",
        lambda: found == [["receipt", "cart"], ["receipt"], []],
    )
    yield _Visit(run, Destructive).step(
        "The destructive cart overwrites its contents with each click, and diverges.",
        "Node 2 removes tea before it has any, then adds it.",
        ["jam", "jam and tea", ""],
        entries=0,
    )
    yield (destructive := _Visit(run, ordered(Destructive, "action", "checkout"))).step(
        "With ordered=True its channels go through the log, and the replicas agree.",
        "Every click now waits for a majority.",
        _RIGHT,
        entries=4,
    )
    visit = _Visit(run, Disorderly)
    yield Step(
        "The disorderly cart only collects the clicks. Its contents converge without the log.",
        "A removal is one more fact, and a set of facts is the same in any order.",
        lambda: len(visit.carts) == 1 and visit.entries == 0,
    )
    run.wait(10)
    yield visit.step(
        "But its receipts differ: the checkout is a point of order.",
        "A sum assumes that no other click exists, and node 3 did not have the jam yet.",
        _LATE,
        entries=0,
    )
    yield _Visit(run, ordered(Disorderly, "checkout")).step(
        "Ordering only the checkout is not enough, as the analysis warns.",
        "A click outside the log can still come after it.",
        _LATE,
        entries=1,
    )
    yield (disorderly := _Visit(run, ordered(Disorderly, "action", "checkout"))).step(
        "With both channels ordered, the disorderly cart is right.",
        "The log tells each replica which clicks came before the checkout.",
        _RIGHT,
        entries=4,
    )
    yield (monotone := _Visit(run, Monotone)).step(
        "The monotone cart answers once it has every click up to the checkout's number.",
        '"I have clicks 1 to 3" stays true, so node 3 just answers later.',
        _RIGHT,
        entries=0,
    )
    run.wait(10)
    yield Step(
        f"Log entries for a right receipt: destructive {destructive.entries}, "
        f"disorderly {disorderly.entries}, monotone {monotone.entries}.",
        "This is CALM, consistency as logical monotonicity: a program that takes no conclusion "
        "back needs no coordination. Without the analysis, one would have to order every click.",
        lambda: monotone.entries < min(destructive.entries, disorderly.entries),
    )


def _misses_a_negation(run: ScriptedRun) -> Script:
    run.start({1: FIRST_MS})
    is_cleared = not analyse(Disorderly).divergent
    yield Step(
        "The analysis finds no point of order in the disorderly cart, so it runs without the log.",
        'It has missed that a sum says "and there is no other click".',
        lambda: is_cleared and len(run.committed(1)) == 3,
    )
    visit = _Visit(run, Disorderly)
    run.world.after(0, visit.check)
    what = "The checkout overtakes the jam, and the receipts differ."
    yield Breach(what, str(visit), _AGREE.name, lambda: visit.receipts == _LATE)


CALM = Story("calm", "CALM: which cart needs the log", _carts, GROUP.mutants[0], _misses_a_negation)
