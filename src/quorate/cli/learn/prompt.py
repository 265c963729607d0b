"""``quorate learn play``: the playground at a prompt, or with commands from a pipe."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from copy import copy
from importlib import import_module
from typing import Any

import click

from quorate.cli.learn.layout import NodeTable, legend, show_rows, show_text
from quorate.errors import UsageError
from quorate.lab.lessons.figures import Cell
from quorate.lab.lessons.play.language import VERBS, usage
from quorate.lab.lessons.play.rules import RULES
from quorate.lab.lessons.playground import Playground
from quorate.lab.lessons.run_state import node_name
from quorate.lab.lessons.story import Moment
from quorate.lab.lessons.words import TITLES
from quorate.printable import printable
from quorate.runpage.page import render

_OWN = {
    "undo": "Take the last command back.",
    "history": "Print a command line that repeats this run.",
    "rules": "List the rules that --without switches off.",
    "hint": "Say how to break the cluster without its rule.",
    "help": "Print this table.",
    "quit": "Leave; so do Ctrl-D and Ctrl-C.",
}
_LINE_BYTES_MAX = 1 << 16
_MESSAGES_SHOWN = 12


class Prompt:
    """Reads commands and prints the cluster after each; ``choices`` are those of ``Playground``."""

    def __init__(self, choices: dict[str, Any]) -> None:
        self._choices = choices
        self._play = Playground(**choices)
        self._table = NodeTable(self._play.engine)
        self._done: list[str] = []  # unlike the playground's commands, with each wait by itself

    def run(self) -> None:
        """Work until the input ends.

        Raises:
            UsageError: a command from a pipe is refused.
        """
        is_typed = sys.stdin.isatty()
        self._greet()
        for number, line in enumerate(_typed() if is_typed else _piped(), 1):
            for command in filter(None, map(str.strip, line.partition("#")[0].split(";"))):
                if not is_typed:
                    show_text(f"> {printable(command[:200])}", bold=True)
                if command.lower() in ("quit", "exit", "q"):
                    return
                try:
                    self._obey(command)
                except UsageError as error:
                    if not is_typed and self._play.violation is None:
                        raise UsageError(f"line {number}: {error}") from None
                    show_text(printable(str(error)))
                    break

    def page(self) -> str:
        """The run so far, as a run page."""
        writer = copy(self._play.run.writer)
        writer.events = list(writer.events)
        if self._play.violation is None:
            writer.end("No property was violated.")
        return render(writer)

    def _obey(self, command: str) -> None:
        name = "help" if command.lower().split()[:1] in (["?"], ["help"]) else command.lower()
        if name in _OWN:
            getattr(self, f"_{name}")()
            return
        text = self._play.do(command)
        self._done.append(command)
        show_text(text)
        self._show()

    def _greet(self) -> None:
        play = self._play
        if play.moment is None:
            show_text(f"{TITLES[play.engine]}: a new cluster in virtual time", bold=True)
        else:
            show_text(f"You take over here: {play.moment.what}", bold=True)
        show_text(legend(play.engine, has_groups=bool(play.run.holdings())))
        if play.mutant is not None:
            show_text(
                f"This rule is off: {play.mutant.removes} Try to break the cluster.", bold=True
            )
        if play.violation is not None:
            show_text(f'"{play.violation["name"]}" is violated; take over at an earlier step.')
        show_text("Time passes only with `wait` and `step`; Enter alone is a step. Try `help`.")
        self._show()

    def _show(self) -> None:
        run, state = self._play.run, self._play.state()
        click.echo()
        nodes = list(run.nodes.values())
        moment = Moment(run.world.now_us, "", "", nodes, [], run.holdings(), run.standings())
        self._table.show(moment, run.labels)
        rows = [
            [Cell(kind, "bad"), Cell(_links(state[kind]))]
            for kind in ("cut", "held")
            if state[kind]
        ]
        rows += [
            [Cell("waiting", "warning"), Cell(f"{it['who']}: {it['text']}")]
            for it in state["waiting"]
        ]
        messages = sorted(state["messages"], key=lambda it: it["heartbeat"])
        for it in messages[:_MESSAGES_SHOWN]:
            route = f"{node_name(it['from'])}->{node_name(it['to'])}"
            rows.append([Cell(f"message {it['id']}"), Cell(f"{route} {it['text']}")])
        if more := len(messages[_MESSAGES_SHOWN:]):
            rows.append([Cell(""), Cell(f"and {more} more")])
        show_rows(rows)

    # ---- its own commands ----------------------------------------------------------------------

    def _undo(self) -> None:
        if not self._done:
            raise UsageError("there is nothing to undo")
        play = Playground(**self._choices)
        for command in self._done[:-1]:
            play.do(command)
        self._play = play
        show_text(f"Took back `{printable(self._done.pop())}`.")
        self._show()

    def _history(self) -> None:
        options = "".join(f" --{name} {value}" for name, value in self._choices.items())
        click.echo(f"echo '{'; '.join(self._play.commands)}' | quorate learn play{options}")

    def _rules(self) -> None:
        show_text("Start again with `quorate learn play --without NAME`:")
        for rule in RULES:
            if self._play.engine in rule.engines:
                click.secho(rule.mutant.name, bold=True)
                show_text(rule.mutant.removes, indent="  ")

    def _hint(self) -> None:
        mutant = self._play.mutant
        rule = next((rule for rule in RULES if rule.mutant == mutant), None)
        if mutant is None:
            show_text(
                "All rules are on, so nothing that you do should break a property. See `rules`."
            )
        elif rule is None:
            show_text(f"The end of `quorate learn {self._choices['story']}` shows one way.")
        else:
            show_text(f"{rule.hint}\nOn a new cluster of three, this does it: {rule.solution}")

    def _help(self) -> None:
        has_groups = bool(self._play.run.holdings())
        verbs = {
            usage(name): it.help for name, it in VERBS.items() if it.groups in (None, has_groups)
        }
        show_rows([[Cell(name, "good"), Cell(text)] for name, text in (verbs | _OWN).items()])
        example = (
            "transfer a1 a2 10; step; kill 1.1" if has_groups else "write 1 x 5; partition 1,2"
        )
        show_text(f"A line may hold several commands: {example}; wait 500ms")


def _links(links: list[list[int]]) -> str:
    """One-way links as "1->2", and as "1-2" where the other way is among them."""
    names = [
        f"{node_name(one)}{'-' if [other, one] in links else '->'}{node_name(other)}"
        for one, other in links
        if one < other or [other, one] not in links
    ]
    return " ".join(names)


def _typed() -> Iterator[str]:
    with suppress(ImportError):  # it gives input() editing and a history; Windows has none
        import_module("readline")
    while True:
        try:
            yield input("play> ").strip() or "step"
        except UnicodeError:
            show_text("that is not text in this terminal's encoding")
        except (EOFError, KeyboardInterrupt):
            click.echo()
            return


def _piped() -> Iterator[str]:
    while line := sys.stdin.buffer.readline(_LINE_BYTES_MAX):
        if len(line) == _LINE_BYTES_MAX or b"\0" in line:
            raise UsageError("the commands must be UTF-8 text, in lines of less than 64 KiB")
        yield line.decode("utf-8-sig", "replace")
