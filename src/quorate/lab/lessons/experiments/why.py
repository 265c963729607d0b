"""Why consensus is needed: one copy, a primary with a backup, and a majority, under faults."""

from collections.abc import Callable
from typing import NamedTuple

from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.figures import Cell, Rows, Table, Tone
from quorate.lab.lessons.playground import Playground
from quorate.lab.lessons.run_state import Request
from quorate.lab.lessons.theory.primary_backup import Pair

_SETTLE_US = 1_500_000


class _Seen(NamedTuple):
    """A node that is up."""

    role: str
    leads: bool
    values: dict[str, str]


class _Quorate:
    """Nodes with the real engine, of which node 1 leads."""

    def __init__(self, nodes: int) -> None:
        self._play = play = Playground(nodes=nodes)
        self.world, self.network = play.run.world, play.run.cluster(1).network
        self.write: Callable[[int, str, str], Request] = lambda node, key, value: play.run.ask(
            node, f"write {key} {value}"
        )
        if nodes > 1:
            play.do("timeout 1")
        play.do("wait 200ms")

    def destroy(self, node: int) -> None:
        self._play.do(f"crash {node}")

    def look(self) -> list[_Seen | None]:
        run = self._play.run
        run.update()
        return [
            _Seen(
                "leader" if it.role == "leader" else "follower",
                it.role == "leader",
                run.host(it.id).core.state_machine.inner.values,
            )
            if it.role != "down"
            else None
            for it in run.nodes.values()
        ]


class _Pair(Pair):
    def destroy(self, node: int) -> None:
        self.nodes[node].is_up = False

    def look(self) -> list[_Seen | None]:
        return [
            _Seen("primary" if it.is_primary else "backup", it.is_primary, it.values)
            if it.is_up
            else None
            for it in self.nodes.values()
        ]


class _Trial:
    """One design under one fault, with a row for each step."""

    def __init__(self, design: _Quorate | _Pair, *, is_cut: bool) -> None:
        self._design = design
        self._writes: dict[str, Request] = {}
        self.rows: Rows = []
        self.leaders_max = 0
        self._write(1, "x", "1")
        if is_cut:
            design.network.isolate(1)
            self._step("The network cuts node 1 off from the rest, but not from its clients.")
            self._write(1, "y", "2")
            self._write(2, "z", "3")
            design.network.heal()
            self._step("The network heals.")
        else:
            design.destroy(1)
            self._step("Node 1's machine is destroyed.")
        kept = {f"{k}={v}" for node in design.look() if node for k, v in node.values.items()}
        self.acknowledged = [text for text, it in self._writes.items() if it.answer == "ok"]
        self.lost = [text for text in self.acknowledged if text not in kept]

    def _write(self, node: int, key: str, value: str) -> None:
        text = f"{key}={value}"
        self._writes[text] = self._design.write(node, key, value)
        self._step(f"A client writes {text} at node {node}.")

    def _step(self, text: str) -> None:
        waiting = [write for write, request in self._writes.items() if request.is_waiting]
        self._design.world.run(_SETTLE_US)
        nodes = self._design.look()
        for write in waiting:
            if self._writes[write].answer == "ok":
                text += (
                    " It is acknowledged." if write in text else f" Now {write} is acknowledged."
                )
            elif write in text:
                text += " It gets no answer yet."
        leaders = sum(node.leads for node in nodes if node)
        self.leaders_max = max(self.leaders_max, leaders)
        self.rows.append([Cell(text), *(_cell(node, leaders) for node in nodes)])

    def table(self, title: str) -> Table:
        names = [f"node {number}" for number in range(1, len(self.rows[0]))]
        return Table(title, ["what happens", *names], self.rows)

    def verdict(self) -> Cell:
        if self.lost:
            return Cell(f"loses {' and '.join(self.lost)}", "bad")
        return Cell("keeps all", "good")


def _cell(node: _Seen | None, leaders: int) -> Cell:
    if node is None:
        return Cell("gone", "bad")
    values = " ".join(f"{key}={value}" for key, value in sorted(node.values.items()))
    tone: Tone = "bad" if leaders > 1 else "good"
    return Cell(f"{node.role} {values}", tone if node.leads else "plain")


def _why(_progress: Progress) -> Result:
    single = _Trial(_Quorate(1), is_cut=False)
    pair, cut_pair = (_Trial(_Pair(), is_cut=is_cut) for is_cut in (False, True))
    three, cut_three = (_Trial(_Quorate(3), is_cut=is_cut) for is_cut in (False, True))
    summary = [
        [Cell("one copy"), single.verdict(), Cell("has no link to cut")],
        [Cell("primary and backup"), pair.verdict(), cut_pair.verdict()],
        [Cell("majority of three"), three.verdict(), cut_three.verdict()],
    ]
    figures = [
        single.table("One copy is lost with its machine"),
        pair.table("A backup takes over when the primary falls silent"),
        cut_pair.table("But a cut link is just as silent: there are two primaries"),
        cut_three.table("With a majority, only one side can go on"),
        Table(
            "What becomes of acknowledged writes",
            ["design", "a machine is lost", "a link is cut"],
            summary,
        ),
    ]
    holds = (
        (single.lost, pair.lost, cut_pair.lost) == (["x=1"], [], ["y=2"])
        and (cut_pair.leaders_max, cut_three.leaders_max) == (2, 1)
        and (three.acknowledged, three.lost) == (["x=1"], [])
        and (len(cut_three.acknowledged), cut_three.lost) == (3, [])
    )
    return Result(
        "A store must keep every write that it has acknowledged. Three designs meet the same "
        "faults on the simulator's network. The first and the last are quorate, with one node and "
        "with three. In the second, a primary copies each write to a backup before it answers, "
        "and either node carries on alone if the other is silent for a timeout.",
        figures,
        confirm(
            holds,
            "A node cannot tell a dead peer from a cut link, however long it waits. Of two nodes, "
            "either both carry on, and one side's writes are lost, or one failure stops both. With "
            "three, a node may lead and acknowledge only together with a majority. Any two "
            "majorities share a node, so the two sides of a cut never both decide. The price is "
            "that the minority waits. Consensus is the protocol that makes this hold under any "
            "crash and delay, and the next lessons show its rules.",
        ),
    )


WHY = Experiment("why", "Why consensus: one copy, a primary with a backup, or a majority", _why)
