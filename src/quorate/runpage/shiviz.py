"""Writes a recorded run as a log with vector clocks, which ShiViz can open as a file.

The first line is the regular expression that parses an event. The second would separate several
executions, and is empty. Heartbeats are left out, because ShiViz draws every event.

Invariant: a node's own clock counts its events from 1, without gaps.
"""

import json
from collections import Counter, defaultdict
from typing import Any

from quorate.consensus.inspection import Purpose
from quorate.runpage.writer import RunWriter

PATTERN = r"(?<host>\S+) (?<clock>\{[^}]*\}) (?<seconds>\S+) (?<event>.*)"
_ROLES = {"L": "leader", "C": "candidate", "P": "pre-candidate", "F": "follower"}
_PROCESS = {"up": "starts", "down": "is down", "halt": "is paused", "go": "resumes"}


def shiviz_log(run: RunWriter) -> str:
    """The text of the file."""
    lines = [PATTERN, ""]
    clocks: dict[int, Counter[str]] = defaultdict(Counter)
    messages: list[tuple[int, str, Counter[str]] | None] = []  # receiver, its event, sender's clock

    def write(at_us: int, node: int, event: str) -> None:
        clocks[node][f"node{node}"] += 1
        clock = json.dumps(clocks[node], separators=(",", ":"), sort_keys=True)
        lines.append(f"node{node} {clock} {at_us / 1e6:.6f} {event}")

    for at_us, *line in run.events:
        match line:
            case ["m", sender, receiver, kind, epoch, *values]:
                purpose, template, _ = run.head["kinds"][kind]
                if purpose == Purpose.ROUTINE.value:
                    messages.append(None)
                    continue
                text = template.format(*values, epoch=epoch)
                write(at_us, sender, f"to node{receiver}: {text}")
                messages.append((receiver, f"from node{sender}: {text}", clocks[sender].copy()))
            case ["a", ago] if ago < len(messages) and (message := messages[-1 - ago]):
                receiver, event, clock = message
                clocks[receiver] |= clock
                write(at_us, receiver, event)
            case ["n", node, changes] if event := _describe(changes, run.head["vocabulary"]):
                write(at_us, node, event)
            case [kind, node, *_] if kind in _PROCESS:
                write(at_us, node, _PROCESS[kind])
            case ["!", name, _, _, where]:
                for node in where["nodes"] or list(clocks):
                    write(at_us, node, f"VIOLATION: {name}")
    return "\n".join(lines) + "\n"


def _describe(changes: dict[str, Any], vocabulary: dict[str, str]) -> str:
    names = {"t": vocabulary["epoch"], "c": "committed", "a": "applied"}
    parts = [_ROLES[changes["r"]]] if "r" in changes else []
    parts += [f"{name} {changes[key]}" for key, name in names.items() if changes.get(key)]
    return ", ".join(parts)
