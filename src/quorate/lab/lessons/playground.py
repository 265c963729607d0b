"""A simulated cluster that a student drives with commands, in a terminal or in a browser.

    play = Playground("paxos", nodes=5, seed=7)
    play = Playground(story="figure-8", step=4, without="commits-old-terms-by-counting")
    play.do("kill 1")     what happened, in sentences; the commands are in ``play/language.py``
    play.commands         the accepted commands; adjacent waits are merged
    play.digest           of everything that has happened
    play.violation        None, or the broken property: name, claim, source, seen
    play.task             None, or the number of the task that this setup poses
    play.state()          time, nodes, links, messages in flight and requests, as JSON
    play.page_lines(n)    the lines of the run page from index n on; line 0 is ``page_head``
    menu()                engines, commands, stories, rules and tasks, as JSON

Invariants:
    * the same arguments and commands give the same run, so to undo is to replay
    * a refused command changes nothing
    * a rule is off only during a call, so playgrounds do not disturb each other
    * it imports nothing that Pyodide lacks
"""

import json
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from itertools import islice
from typing import Any
from zlib import crc32

from quorate.errors import UsageError
from quorate.lab.lessons.play.language import VERBS, Command, parse, usage
from quorate.lab.lessons.play.moves import TIME_MAX_US, Moves
from quorate.lab.lessons.play.rules import RULES, TASKS, Rule, task_number
from quorate.lab.lessons.run_state import node_name
from quorate.lab.lessons.scripted_run import ScriptedRun, scenario_for
from quorate.lab.lessons.stories.catalogue import STORY_MODULES, story_named
from quorate.lab.lessons.story import Moment, Story, tell, tell_steps
from quorate.lab.lessons.words import TITLES, in_words_of, word
from quorate.lab.mutants.mutant import Mutant
from quorate.lab.simulation.properties import Violation
from quorate.runpage.writer import MESSAGES_KEPT

NODES_MAX = 7
SEED_MAX = 2**32 - 1
COMMANDS_MAX = 2_000
_NEWS_MAX = 12
_encode = json.JSONEncoder(separators=(",", ":")).encode


class Playground:
    """One run.

    Args:
        engine: raft, paxos or zab; a story has its own.
        nodes: how many; a story has its own.
        seed: decides the election timeouts.
        story: the name of a story to take over.
        step: after which of its steps; None: the first. The steps of its run without the rule
            are numbered on from its last, and there the rule stays off.
        without: the name of a rule to switch off; in a story, from that step on.

    Attributes:
        setup: the arguments that give this run again; those that have no effect are left out.
        run: its recording and state.
        moment: the step at which the story was taken over, if any.
        mutant: the rule that is off, if any.

    Raises:
        UsageError: an argument is not valid.
    """

    def __init__(
        self,
        engine: str = "raft",
        nodes: int = 3,
        seed: int = 0,
        story: str | None = None,
        step: int | None = None,
        without: str | None = None,
    ) -> None:
        _check_number("the seed", seed, 0, SEED_MAX)
        self.violation: dict[str, str] | None = None
        self.moment: Moment | None = None
        self.mutant: Mutant | None = None
        self._is_told_without_rule = False
        self._commands: list[Command] = []
        self._first_lines: list[int] = []  # of each command, in the recording
        self._checksum = self._summed = 0
        self.setup: dict[str, Any] = {"engine": engine, "nodes": nodes}
        if story is not None:
            self.setup = {"story": story, "step": 1 if step is None else step}
            self._take_over(story_named(story), self.setup["step"], without)
            self.run.hand_over(seed)
        elif step is not None:
            raise UsageError("a step needs a story")
        else:
            self._start(engine, nodes, seed, without)
        self.setup["seed"] = seed
        if without is not None and not self._is_told_without_rule:
            self.setup["without"] = without
        self.run.update()

    def __del__(self) -> None:
        if hasattr(self, "run"):  # the constructor may have refused its arguments
            self.run.world.close()

    def _start(self, engine: str, nodes: int, seed: int, without: str | None) -> None:
        if engine not in TITLES:
            raise UsageError(f"there is no engine {engine!r}; there are {', '.join(TITLES)}")
        _check_number("the number of nodes", nodes, 1, NODES_MAX)
        self.mutant = _rule_named(without, engine)
        self._open(ScriptedRun(replace(scenario_for(nodes, engine=engine), seed=seed)))
        self.run.writer.head["title"] = f"Playground: {TITLES[engine]}"
        self.run.hand_over(seed)
        with self._judged():
            self.run.start({})

    def _take_over(self, story: Story, step: int, without: str | None) -> None:
        _check_number("the step", step, 1, 99)
        self.mutant = _rule_named(without, story.scenario.engine, story.mutant)
        self._open(story.run(story.scenario))
        moments, violation = tell_steps(self.run, islice(story.script(self.run), step))
        if left := step - len(moments):
            self.run.world.close()
            self._open(story.run(story.scenario))
            with story.mutant.applied():
                script = islice(story.mutant_script(self.run), left)
                moments, violation = tell_steps(self.run, script)
            _check_number(f"a step of {story.name}", step, 1, step - left + len(moments))
            if self.mutant not in (None, story.mutant):
                raise UsageError(f"step {step} runs without {story.mutant.name}, and no other rule")
            self.mutant, self._is_told_without_rule = story.mutant, True
        self.moment = moments[-1]
        self.run.writer.head["title"] = story.title
        if violation is not None:
            self._end(violation)

    def _open(self, run: ScriptedRun) -> None:
        self.run, self._moves = run, Moves(run)
        self.engine = run.simulation.scenario.engine

    # ---- commands ------------------------------------------------------------------------------

    def do(self, line: str) -> str:
        """Carry out a command, and return what happened, a sentence or more per line.

        Raises:
            UsageError: the command is not valid, or not possible now; nothing has changed.
        """
        command, run = parse(line, self.run.nodes), self.run
        if self.violation is not None:
            raise UsageError("a property is violated, so this run is over; `undo` goes back")
        # The writer forgets old messages after twice MESSAGES_KEPT, and no wait sends that many.
        if len(self._commands) >= COMMANDS_MAX or len(run.messages) >= MESSAGES_KEPT:
            raise UsageError("this run is as long as a run can be; start again")
        first, text = len(run.writer.events), ""
        with self._judged():
            text = self._moves.make(command)
        if command.verb == "wait" and self._commands and self._commands[-1].verb == "wait":
            command = Command("wait", (self._commands.pop().arguments[0] + command.arguments[0],))
        else:
            self._first_lines.append(first)
        self._commands.append(command)
        news = list(self._news(first))
        if len(news) > _NEWS_MAX:
            news[: -_NEWS_MAX + 1] = ["Much happens. In the end:"]
        return "\n".join(filter(None, [text, *news, self._verdict()])) or "Time passes."

    def _verdict(self) -> str:
        if (found := self.violation) is None:
            return ""
        return f'You broke "{found["name"]}": {found["claim"]}\nSeen: {found["seen"]}'

    @contextmanager
    def _judged(self) -> Iterator[None]:
        """Switch the rule off, and end the run if a check or an engine's own assertion fails."""
        try:
            with self.mutant.applied() if self.mutant else nullcontext():
                try:
                    yield
                except UsageError, Violation:
                    raise
                except Exception as error:
                    conduct = self.run.simulation.checkers.conduct
                    conduct.nothing_unexpected_happens(f"{type(error).__name__}: {error}")
        except Violation as violation:
            self._end(violation)
        self.run.update()

    def _end(self, violation: Violation) -> None:
        self.run.recorder.finish(violation)
        broken = violation.property
        claim, seen = (in_words_of(self.engine, it) for it in (broken.claim, violation.detail))
        self.violation = {
            "name": broken.name,
            "claim": claim,
            "source": broken.source,
            "seen": seen,
        }

    def _news(self, first: int) -> Iterator[str]:
        """Changes of leadership and answers to clients, from this line of the recording on."""
        run, epoch = self.run, word(self.engine, "epoch")
        for at in range(first, len(run.writer.events)):
            match run.writer.events[at]:
                case (_, "n", node, {"r": role} as changes):
                    name = node_name(node)
                    if role in "CL":
                        does = "leads" if role == "L" else "starts"
                        yield f"Node {name} {does} {epoch} {self._last(node, 't', at)}."
                    elif (
                        "b" not in changes and self._last(node, "r", at - 1) == "L"
                    ):  # "b": a start
                        yield f"Node {name} no longer leads."
                case (_, "w", number, _):
                    yield self.describe_answer(number)

    def _last(self, node: int, key: str, at: int) -> Any:
        """What the recording last said of a node, up to this line."""
        events = self.run.writer.events
        lines = (events[each] for each in range(at, -1, -1))
        states = (line[3] for line in lines if line[1:3] == ("n", node))
        return next((state[key] for state in states if key in state), None)

    # ---- what has happened ---------------------------------------------------------------------

    @property
    def commands(self) -> list[str]:
        """The accepted commands, which give this run again."""
        return list(map(str, self._commands))

    @property
    def task(self) -> int | None:
        """The number of the task that this setup poses, if any."""
        return task_number(self.setup)

    def command_at(self, line: int) -> int:
        """The number, from 1, of the command that wrote this line of the recording."""
        return max(1, bisect_right(self._first_lines, line))

    @property
    def now_us(self) -> int:
        """The virtual time."""
        return self.run.world.now_us

    @property
    def digest(self) -> str:
        """Of the time, of every message that was delivered, and of the recording."""
        events = self.run.writer.events
        for line in events[self._summed :]:
            self._checksum = crc32(_encode(line).encode(), self._checksum)
        self._summed = len(events)
        return f"{self.run.world.trace:08x}-{crc32(b'%d' % self.now_us, self._checksum):08x}"

    @property
    def page_head(self) -> str:
        """The first line of the run page as JSON. It grows with each new kind of message."""
        return _encode(self.run.writer.head)

    def page_lines(self, start: int = 0) -> list[str]:
        """The lines of ``RunWriter.text`` from this index on. Only line 0 ever changes."""
        events, lines = self.run.writer.events, [] if start > 0 else [self.page_head]
        for at in range(max(0, start - 1), len(events)):
            at_us, *fields = events[at]
            lines.append(_encode([at_us - (events[at - 1][0] if at else 0), *fields]))
        return lines

    def state(self) -> dict[str, Any]:
        """The present, as JSON. Nodes have the ids of the run page; links are one-way."""
        run, moves, standings = self.run, self._moves, self.run.standings()
        nodes = [
            {
                "id": node.id,
                "name": node_name(node.id),
                "up": run.host(node.id).alive,
                "paused": run.host(node.id).paused,
                "leads": node.role == "leader",
                **standings[node.id]._asdict(),
                "entries": len(node.log),
                "committed": node.commit,
            }
            for node in run.nodes.values()
        ]
        messages = [
            {
                "id": number,
                "from": message["sender"],
                "to": message["to"],
                "kind": moves.name_of(message),
                "text": self.describe(message),
                "heartbeat": moves.is_heartbeat(message),
            }
            for number, message in moves.in_flight().items()
        ]
        waiting = [request for request in run.requests if request.is_waiting]
        return {
            "now_us": self.now_us,
            "engine": self.engine,
            "without": self.mutant and self.mutant.name,
            "task": self.task,
            "nodes": nodes,
            "cut": list(map(list, moves.links(held=False))),
            "held": list(map(list, moves.links(held=True))),
            "messages": messages,
            "waiting": [{"who": request.who, "text": request.text} for request in waiting],
            "violation": self.violation,
        }

    def is_heartbeat(self, message: dict[str, Any]) -> bool:
        """Whether an idle cluster sends this kind of message."""
        return self._moves.is_heartbeat(message)

    def describe_answer(self, number: int) -> str:
        """How the request with this number has ended."""
        request = self.run.requests[number - 1]
        return f"{request.who.capitalize()}: `{request.text}` -> {request.outcome}."

    def describe(self, message: dict[str, Any]) -> str:
        """What a message says."""
        values = [("no", "yes")[it] if isinstance(it, bool) else it for it in message["values"]]
        text: str = self.run.writer.head["kinds"][message["kind"]][1]
        return text.format(*values, epoch=message["epoch"])


def menu(*, steps: bool = True) -> dict[str, Any]:
    """What there is to choose, as JSON. With ``steps`` it runs every story, which takes seconds."""
    return {
        "engines": [{"name": name, "title": title} for name, title in TITLES.items()],
        "limits": {"nodes": NODES_MAX, "time_us": TIME_MAX_US, "commands": COMMANDS_MAX},
        "commands": [
            {"name": name, "usage": usage(name), **verb._asdict()} for name, verb in VERBS.items()
        ],
        "stories": [_story_entry(story_named(name), has_steps=steps) for name in STORY_MODULES],
        "rules": list(map(_rule_entry, RULES)),
        "tasks": [
            task._asdict() | {"rule": task.rule.mutant.name, "setup": task.rule.setup()}
            for task in TASKS
        ],
    }


def _rule_entry(rule: Rule) -> dict[str, Any]:
    return {
        "name": rule.mutant.name,
        "sentence": rule.mutant.removes,
        "source": rule.mutant.source,
        "engines": list(rule.engines),
        "story": rule.story and rule.story[0],
        "hints": list(rule.hints),
        "solution": rule.solution.split("; "),
        "setups": {engine: rule.setup(engine) for engine in rule.engines},
    }


def _story_entry(story: Story, *, has_steps: bool) -> dict[str, Any]:
    scenario, mutant = story.scenario, story.mutant
    entry: dict[str, Any] = {
        "name": story.name,
        "title": story.title,
        "engine": scenario.engine,
        "nodes": scenario.nodes + scenario.spares,
        "groups": scenario.groups,
        "rule": {"name": mutant.name, "sentence": mutant.removes},
    }
    if has_steps:
        real, broken = tell(story)
        entry["steps"] = [
            {"step": number, "what": it.what, "why": it.why, "rule_off": number > len(real.moments)}
            for number, it in enumerate(real.moments + broken.moments, 1)
        ]
    return entry


def _rule_named(name: str | None, engine: str, *more: Mutant) -> Mutant | None:
    rules = [rule for rule in RULES if engine in rule.engines]
    mutants = {it.name: it for it in (*more, *(rule.mutant for rule in rules if not rule.story))}
    for rule in rules:
        if rule.story and name == rule.mutant.name and name not in mutants:
            story, step = rule.story
            raise UsageError(f"{name} matters only in the story {story}; take over at step {step}")
    if name is not None and name not in mutants:
        raise UsageError(
            f"{engine} has no rule {name!r} to switch off; it has {', '.join(mutants)}"
        )
    return None if name is None else mutants[name]


def _check_number(what: str, value: object, low: int, high: int) -> None:
    if not isinstance(value, int) or not low <= value <= high:
        raise UsageError(f"{what} is {low} to {high}, not {value!r}")
