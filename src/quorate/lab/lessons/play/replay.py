"""Repeats the commands that broke a cluster with the rule on, and compares the two runs.

The runs part at the first message, change of a node or answer that only one of them has. Timers
and heartbeats are left out: they say nothing that a node's state does not.

Invariant: replaying changes nothing in the run that is replayed.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.errors import UsageError
from quorate.lab.lessons.playground import Playground
from quorate.lab.lessons.run_state import node_name
from quorate.lab.lessons.words import word

_RECOVERY = "wait 2s"
_SAME = "Both runs do the same."
_SENTENCES_MAX = 3
_ANSWERS_MAX = 3
_JITTER_US = 5_000
"""What both runs do within this time of each other counts as the same: disks vary in speed."""


class Ending(NamedTuple):
    """One of the two runs: what it does where they part, and how it ends."""

    parting: list[str]
    end: str


class Replay(NamedTuple):
    """The same commands with the rule on.

    Attributes:
        play: that run. After the commands, its faults are repaired and it has time to recover.
        headline: the verdict on both runs.
        parts: a sentence that names the command and the time at which they part.
        parts_us: that time.
        skipped: a sentence for each command that was not possible with the rule on.
    """

    play: Playground
    headline: str
    parts: str
    parts_us: int
    off: Ending
    on: Ending
    skipped: list[str]

    @property
    def survives(self) -> bool:
        """Whether the rule made the difference."""
        return self.play.violation is None


class _Happening(NamedTuple):
    at_us: int
    line: int  # of the recording
    node: int  # 0: a client or a check
    sentence: str


def replay(broken: Playground) -> Replay | None:
    """The comparison; None unless the student's commands broke a cluster that lacks a rule."""
    if broken.violation is None or "without" not in broken.setup or not broken.commands:
        return None
    setup = {name: it for name, it in broken.setup.items() if name != "without"}
    whole, skipped = Playground(**setup), []
    for number, command in enumerate(broken.commands, 1):
        try:
            whole.do(command)
        except UsageError as error:
            skipped.append(f"Command {number}, `{command}`, is left out: {error}.")
    _repair(whole)
    at_us, line, off, on = _parting(broken, whole)
    number = broken.command_at(line)
    parts = (
        f"The runs part at {_seconds(at_us)}, in command {number}, `{broken.commands[number - 1]}`."
    )
    if off == on:
        parts = "The runs do not part."
    headline = "With the rule on, the same commands "
    if whole.violation is None:
        headline += "do no harm."
    else:
        headline += "break the cluster too. That is a bug in quorate: please report this run."
    endings = Ending(off, _end_of(broken)), Ending(on, _end_of(whole))
    return Replay(whole, headline, parts, at_us, *endings, skipped)


def _repair(play: Playground) -> None:
    """Undo all faults, so that harm which is still hidden would show."""
    names = [node_name(node) for node in play.run.nodes]
    repairs = (f"{verb} {name}" for verb in ("resume", "restart") for name in names)
    for command in ("heal", *repairs, _RECOVERY):
        with suppress(UsageError):  # most nodes need neither
            play.do(command)


def _end_of(play: Playground) -> str:
    if (found := play.violation) is not None:
        return (
            f'At {_seconds(play.now_us)}, the check "{found["name"]}" fails. '
            f'It demands: "{found["claim"]}"'
        )
    leaders = [
        f"node {node_name(node.id)} leads {word(play.engine, 'epoch')} {node.epoch}"
        for node in play.run.nodes.values()
        if node.role == "leader"
    ]
    numbers = range(1, len(play.run.requests) + 1)[-_ANSWERS_MAX:]
    return " ".join(
        [
            (
                "Every check holds. After the last command, all faults are repaired, and at "
                f"{_seconds(play.now_us)} {' and '.join(leaders) or 'no node leads yet'}."
            ),
            *map(play.describe_answer, numbers),
        ]
    )


def _parting(broken: Playground, whole: Playground) -> tuple[int, int, list[str], list[str]]:
    """The time, the line of the broken run's recording, and what one node does in each run."""
    off, on = list(_happenings(broken)), list(_happenings(whole))
    off, on = _unmatched(off, on), _unmatched(on, off)
    if not off:  # the same check fails in both runs
        return broken.now_us, len(broken.run.writer.events), [_SAME], [_SAME]
    # The failed check ends the broken run, and is the difference if there was none before it.
    first = min(off[:1] + on[:1], key=lambda it: (it.at_us, not it.node))
    line = first.line
    if first not in off:
        times = [event[0] for event in broken.run.writer.events]
        line = bisect_right(times, first.at_us) - 1

    def told(own: list[_Happening]) -> list[str]:
        near = [it for it in own if it.at_us <= first.at_us + _JITTER_US]
        sentences = [it.sentence for it in near if it.node in (first.node, 0)]
        return list(dict.fromkeys(sentences))[:_SENTENCES_MAX] or ["That does not happen."]

    return first.at_us, line, told(off), told(on)


def _unmatched(own: list[_Happening], other: list[_Happening]) -> list[_Happening]:
    """What one run does and the other does not do at about the same time."""
    times: dict[str, list[int]] = {}
    for it in other:
        times.setdefault(it.sentence, []).append(it.at_us)

    def is_matched(it: _Happening) -> bool:
        same = times.get(it.sentence, [])
        return bisect_left(same, it.at_us - _JITTER_US) < bisect_right(same, it.at_us + _JITTER_US)

    return [it for it in own if not is_matched(it)]


def _happenings(play: Playground) -> Iterator[_Happening]:
    """The run in sentences."""
    messages = iter(play.run.messages)
    lengths: dict[int, int] = {}
    for line, (at_us, *event) in enumerate(play.run.writer.events):
        match event:
            case ("m", sender, receiver, kind, *_):
                if not play.is_heartbeat(message := next(messages)) and kind != "forward":
                    route = f"Node {node_name(sender)} sends to node {node_name(receiver)}"
                    yield _Happening(at_us, line, sender, f'{route}: "{play.describe(message)}".')
            case ("n", node, changes):
                for text in _changes(play.engine, changes, lengths.get(node, 0)):
                    yield _Happening(at_us, line, node, f"Node {node_name(node)} {text}.")
                if log := changes.get("log"):
                    lengths[node] = log[-1]
            case ("w", number, _):
                yield _Happening(at_us, line, 0, play.describe_answer(number))
    if play.violation is not None:
        last = len(play.run.writer.events) - 1
        yield _Happening(play.now_us, last, 0, f'The check "{play.violation["name"]}" fails.')


def _changes(engine: str, changes: dict[str, Any], length: int) -> Iterator[str]:
    """What a line of the recording says of a node whose log had this length."""
    epoch, entry, committed = (word(engine, it) for it in ("epoch", "entry", "committed"))
    if "b" in changes:  # only a start names the snapshot: the playground takes none
        vote = f"a vote for node {node_name(changes['v'])}" if changes["v"] else "no vote"
        yield f"starts in {epoch} {changes['t']}, and remembers {vote}"
        return
    if changes.get("r") == "L":
        yield "becomes leader"
    if "t" in changes:
        yield f"is in {epoch} {changes['t']}"
    if changes.get("v"):
        yield f"has voted for node {node_name(changes['v'])}"
    elif "v" in changes:
        yield f"has not voted in this {epoch}"
    if log := changes.get("log"):
        if log[0] < length:
            yield f"deletes its log from {entry} {log[0] + 1} on"
        if log[1:]:
            yield f"now ends its log with {entry} {log[-1]} of {epoch} {log[-2]}"
    if changes.get("c"):
        yield f"regards {entry} {changes['c']} as {committed}"


def _seconds(at_us: int) -> str:
    return f"{at_us / 1e6:.3f} s"
