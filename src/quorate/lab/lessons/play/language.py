"""The playground's commands as text: the same for the terminal, for clicks and for an address.

Invariant: reading a written command gives an equal command.
"""

import re
from collections.abc import Collection
from difflib import get_close_matches
from typing import Any, NamedTuple

from quorate.errors import UsageError
from quorate.lab.lessons.run_state import node_name
from quorate.lab.simulation.units import format_duration, parse_duration_us

LINE_CHARACTERS_MAX = 200


class Verb(NamedTuple):
    """A kind of command. An argument in brackets may be left out."""

    arguments: str
    example: str
    help: str
    groups: bool | None = None  # True: only with several groups; False: only with one


VERBS = {
    "wait": Verb("[TIME]", "wait 500ms", "Let time pass; 1s unless you say."),
    "step": Verb("", "step", "Go on to the next message that is not a heartbeat."),
    "write": Verb("NODE KEY VALUE", "write 1 x 5", "Send a write to a node.", groups=False),
    "read": Verb("NODE KEY", "read 2 x", "Send a linearizable read to a node.", groups=False),
    "transfer": Verb(
        "ACCOUNT ACCOUNT AMOUNT", "transfer a1 a2 10", "Move money in a transaction.", groups=True
    ),
    "balance": Verb("ACCOUNT", "balance a2", "Read an account.", groups=True),
    "audit": Verb("", "audit", "Add up all accounts in a transaction.", groups=True),
    "kill": Verb("NODE", "kill 1", "End a node's process. Its disk stays."),
    "crash": Verb("NODE", "crash 1", "Cut a node's power. It loses what it has not synced."),
    "restart": Verb("NODE", "restart 1", "Start a node that is down."),
    "pause": Verb("NODE", "pause 1", "Suspend a node. Its messages queue up."),
    "resume": Verb("NODE", "resume 1", "Let a paused node continue."),
    "timeout": Verb("NODE", "timeout 2", "Let a node's election timer expire now."),
    "cut": Verb("NODE NODE", "cut 1 2", "Cut the link between two nodes, both ways."),
    "hold": Verb("NODE NODE", "hold 1 2", "Delay the messages from one node to another."),
    "mend": Verb("NODE NODE", "mend 1 2", "Undo cut and hold between two nodes."),
    "isolate": Verb("NODE", "isolate 1", "Cut all links of a node."),
    "partition": Verb(
        "NODES [NODES]", "partition 1,2 3", "Cut some nodes off from others, or from the rest."
    ),
    "heal": Verb("", "heal", "Mend all links."),
    "drop": Verb("MESSAGE", "drop 12", "Lose a message in flight, by its number."),
}
_SYNONYMS = {"start": "restart", "stop": "kill", "release": "mend", "set": "write", "get": "read"}
_PATTERNS = {
    "KEY": (r"[A-Za-z0-9_.-]{1,12}", "1 to 12 letters or digits"),
    "VALUE": (r"[A-Za-z0-9_.-]{1,12}", "1 to 12 letters or digits"),
    "ACCOUNT": (r"[ab][12]", "a1, b1, a2 or b2"),
    "AMOUNT": (r"[1-9][0-9]{0,2}", "1 to 999"),
    "MESSAGE": (r"[1-9][0-9]{0,8}", "the number of a message in flight"),
}


class Command(NamedTuple):
    """A verb and its arguments: node ids, tuples of them, microseconds, or words."""

    verb: str
    arguments: tuple[Any, ...]

    def __str__(self) -> str:
        kinds = VERBS[self.verb].arguments.split()
        return " ".join([self.verb, *map(_write, kinds, self.arguments)])


def usage(verb: str) -> str:
    """How a command is written."""
    return f"{verb} {VERBS[verb].arguments}".strip()


def parse(line: str, nodes: Collection[int]) -> Command:
    """Read a command for a cluster with these nodes.

    Raises:
        UsageError: it is not one; says how to write it.
    """
    if len(line) > LINE_CHARACTERS_MAX:
        raise UsageError(f"a command has at most {LINE_CHARACTERS_MAX} characters")
    first, *words = re.sub(r"\s*,\s*", ",", line).replace("=", " ").split() or [""]
    verb = _SYNONYMS.get(first.lower(), first.lower())
    if verb not in VERBS:
        close = get_close_matches(verb, VERBS, n=1)
        hint = f"did you mean {close[0]}?" if close else f"there are: {', '.join(VERBS)}"
        raise UsageError(f"there is no command {first!r}; {hint}")
    kinds = VERBS[verb].arguments.split()
    if not sum(kind[0] != "[" for kind in kinds) <= len(words) <= len(kinds):
        example = f", as in `{VERBS[verb].example}`" if kinds else " alone"
        raise UsageError(f"write `{usage(verb)}`{example}")
    values = [
        _read(kind.strip("[]"), word, nodes) for kind, word in zip(kinds, words, strict=False)
    ]
    return Command(verb, (1_000_000,) if verb == "wait" and not values else tuple(values))


def _read(kind: str, word: str, nodes: Collection[int]) -> Any:
    if kind == "NODES":
        return tuple(sorted({_read("NODE", each, nodes) for each in word.split(",")}))
    if kind == "NODE":
        for node in nodes:
            if word in (str(node), node_name(node)):
                return node
        raise UsageError(f"there is no node {word!r}; there are {', '.join(map(node_name, nodes))}")
    if kind == "TIME":
        try:
            duration_us = parse_duration_us(f"{word}ms" if word.isdigit() else word)
        except ValueError:
            duration_us = 0
        if duration_us <= 0:
            raise UsageError(f"{word!r} is not a time to wait; write 200ms or 1.5s")
        return duration_us
    pattern, text = _PATTERNS[kind]
    if not re.fullmatch(pattern, word):
        raise UsageError(f"{kind} is {text}, not {word!r}")
    return word


def _write(kind: str, value: Any) -> str:
    if kind == "[TIME]":
        return format_duration(value)
    if isinstance(value, tuple):
        return ",".join(map(node_name, value))
    return node_name(value) if kind == "NODE" else str(value)
