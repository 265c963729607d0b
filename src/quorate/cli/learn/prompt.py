"""``quorate learn play``: the playground at a prompt, or with commands from a pipe."""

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
from quorate.lab.lessons.play.replay import replay
from quorate.lab.lessons.play.rules import RULES, TASKS, Rule, next_task, rule_of
from quorate.lab.lessons.playground import Playground
from quorate.lab.lessons.run_state import node_name
from quorate.lab.lessons.story import Moment
from quorate.lab.lessons.words import TITLES
from quorate.printable import printable
from quorate.runpage.page import render
from quorate.user_files import decode_text

_OWN = {
    "undo": "Take the last command back.",
    "history": "Print a command line that repeats this run.",
    "tasks": "List the tasks: break Raft with one of its rules off.",
    "task [NUMBER]": "Begin this task, or the next one that you have not solved.",
    "rules": "List the rules that --without switches off.",
    "hint": "Give the next hint on how to break the cluster without its rule.",
    "solution": "Print commands that break it.",
    "help": "Print this table.",
    "quit": "Leave; so do Ctrl-D and Ctrl-C.",
}
_DEFAULTS = (("engine", "raft"), ("nodes", 3))
_LINE_BYTES_MAX = 1 << 16
_MESSAGES_SHOWN = 12


class Prompt:
    """Reads commands and prints the cluster after each; ``choices`` are those of ``Playground``."""

    def __init__(self, choices: dict[str, Any]) -> None:
        self._solved: set[int] = set()
        if choices.keys() <= {"without", "seed"}:  # the name of a rule is enough to pose its task
            named = (it.rule for it in TASKS if it.rule.mutant.name == choices.get("without"))
            choices = next((_options(rule.setup()) for rule in named), {}) | choices
        self._begin(choices)

    def _begin(self, choices: dict[str, Any]) -> None:
        self._play = Playground(**choices)
        self._choices = choices
        self._table = NodeTable(self._play.engine)
        self._done: list[str] = []  # unlike the playground's commands, with each wait by itself
        self._hints_given = 0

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
        first, *rest = command.lower().split()
        name = "help" if first in ("?", "help") else " ".join([first, *rest])
        if first == "task":
            self._task(" ".join(rest))
        elif name in _OWN:
            getattr(self, f"_{name}")()
        elif first in _OWN:
            raise UsageError(f"write `{first}` alone")
        else:
            text = self._play.do(command)
            self._done.append(command)
            show_text(text)
            self._show(self._play, self._table)
            self._compare()

    def _greet(self) -> None:
        play = self._play
        if play.task is not None:
            task = TASKS[play.task - 1]
            show_text(f"Task {play.task} of {len(TASKS)}: {task.title}", bold=True)
            rule = f"{task.statement} (Raft paper, {task.place})"
            show_rows(
                [[Cell("The rule"), Cell(rule)], [Cell("Your goal without it"), Cell(task.goal)]]
            )
        elif play.moment is None:
            show_text(f"{TITLES[play.engine]}: a new cluster in virtual time", bold=True)
        else:
            show_text(f"You take over here: {play.moment.what}", bold=True)
        show_text(legend(play.engine, has_groups=bool(play.run.holdings())))
        if play.mutant is not None and play.task is None:
            show_text(
                f"This rule is off: {play.mutant.removes} Try to break the cluster.", bold=True
            )
        if play.violation is not None:
            show_text(f'"{play.violation["name"]}" is violated; take over at an earlier step.')
        show_text("Time passes only with `wait` and `step`; Enter alone is a step. Try `help`.")
        if rule_of(play.mutant) is not None:
            show_text("If you are stuck, ask for a `hint` or the `solution`.")
        elif play.mutant is None:
            show_text("`tasks` lists Raft's safety rules, for you to break one at a time.")
        self._show(play, self._table)

    def _compare(self) -> None:
        """After a violation, show what the same commands do with the rule on."""
        if (found := replay(self._play)) is None:
            return
        show_text(found.headline, bold=True)
        show_text("\n".join([found.parts, *found.skipped]))
        show_rows(
            [
                [Cell("Rule off", "bad"), Cell(" ".join(found.off.parting))],
                [Cell("Rule on", "good"), Cell(" ".join(found.on.parting))],
            ]
        )
        show_text(f"This is how the run with the rule ends. {found.on.end}")
        self._show(found.play, NodeTable(found.play.engine))
        if (number := self._play.task) is not None and found.survives:
            self._solved.add(number)
            show_text(f"Why the rule works: {TASKS[number - 1].why}")
            more = " `task` begins the next one." if next_task(number, self._solved) else ""
            count = f"{len(self._solved)} of {len(TASKS)}"
            show_text(f"Task {number} is solved, which makes {count}.{more}", bold=True)

    def _show(self, play: Playground, table: NodeTable) -> None:
        run, state = play.run, play.state()
        click.echo()
        nodes = list(run.nodes.values())
        moment = Moment(run.world.now_us, "", "", nodes, [], run.holdings(), run.standings())
        table.show(moment, run.labels)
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
        self._show(play, self._table)

    def _history(self) -> None:
        click.echo(f"echo '{'; '.join(self._play.commands)}' | {_command_line(self._choices)}")

    def _tasks(self) -> None:
        show_text("Each task switches off one rule of Raft. `task 1` begins the first.")
        marks = dict.fromkeys(self._solved, Cell("solved", "good"))
        show_rows(
            [
                [Cell(f"{number:2}"), Cell(it.title), Cell(it.place), marks.get(number, Cell(""))]
                for number, it in enumerate(TASKS, 1)
            ]
        )

    def _task(self, given: str) -> None:
        numbers = {str(number): number for number in range(1, len(TASKS) + 1)}
        number = numbers.get(given) if given else next_task(self._play.task or 0, self._solved)
        if number is None:
            problem = f"there is no task {given[:20]!r}" if given else "no other task is unsolved"
            raise UsageError(f"{problem}; write `task 1` to `task {len(TASKS)}`")
        self._begin(_options(TASKS[number - 1].rule.setup()))
        self._greet()

    def _rules(self) -> None:
        show_text("Start again with `quorate learn play --without NAME`:")
        for rule in RULES:
            if self._play.engine in rule.engines:
                click.secho(rule.mutant.name, bold=True)
                show_text(rule.mutant.removes, indent="  ")

    def _hint(self) -> None:
        if (rule := self._rule()) is not None:
            self._hints_given = min(self._hints_given + 1, len(rule.hints))
            for number, hint in enumerate(rule.hints[: self._hints_given], 1):
                show_text(f"Hint {number} of {len(rule.hints)}: {hint}")

    def _solution(self) -> None:
        if (rule := self._rule()) is None:
            return
        play, setup = self._play, rule.setup(self._play.engine)
        if play.task is not None:
            show_text("This line starts the task again and solves it:")
            click.echo(f"task {play.task}; {rule.solution}")
        else:
            show_text("This command line breaks a cluster without the rule:")
            click.echo(f"echo '{rule.solution}' | {_command_line(_options(setup))}")

    def _rule(self) -> Rule | None:
        """The rule that is off; if it has no hints, say why."""
        rule = rule_of(self._play.mutant)
        if self._play.mutant is None:
            show_text(
                "All rules are on, so nothing that you do should break a property. See `tasks`."
            )
        elif rule is None:
            show_text(f"The end of `quorate learn {self._choices['story']}` shows one way.")
        return rule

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


def _options(setup: dict[str, Any]) -> dict[str, Any]:
    """A setup without what the command assumes anyway."""
    return {name: it for name, it in setup.items() if (name, it) not in _DEFAULTS}


def _command_line(choices: dict[str, Any]) -> str:
    return "quorate learn play" + "".join(f" --{name} {it}" for name, it in choices.items())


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
        except EOFError, KeyboardInterrupt:
            click.echo()
            return


def _piped() -> Iterator[str]:
    while line := sys.stdin.buffer.readline(_LINE_BYTES_MAX):
        if len(line) == _LINE_BYTES_MAX:
            raise UsageError("the commands must be text, in lines of less than 64 KiB")
        yield decode_text(line, "a command")
