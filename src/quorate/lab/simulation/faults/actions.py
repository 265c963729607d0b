"""Fault actions: their names, their arguments and their syntax in scenario files.

Each action is a method of ``VirtualCluster``. The planner, scenario files and ``quorate simulate
faults`` all use this one list.

Invariant: parsing a formatted action gives an equal action.
"""

from collections.abc import Callable, Sequence
from dataclasses import fields
from typing import Any, NamedTuple

from quorate.lab.simulation.faults.ambush import MOMENTS
from quorate.lab.simulation.model.clocks import DRIFT_PPM_MAX
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.model.network import PERIOD_US_MIN
from quorate.lab.simulation.units import format_duration, parse_duration_us, parse_whole

ROT_KINDS = ("wal", "snapshot", "identity", "any")
ROT_AT_END = "end-of-wal"
ROT_IN_LAST_WRITE = "last-write"
LISTS = ("corrected", "old")
NODE_FAULTS = (
    "crash",
    "kill",
    "pause",
    "isolate",
    "isolate-inbound",
    "isolate-outbound",
    "clog-inbound",
    "reset-links",
    "stall-disk",
)


class Action(NamedTuple):
    """Something that happens to the cluster.

    Attributes:
        at_us: when, in microseconds from the start of the run.
        name: one of ACTIONS.
        arguments: as the method of VirtualCluster takes them.
        group: whose nodes it means; 0: those of every group, as if groups shared machines.
    """

    at_us: int
    name: str
    arguments: tuple[Any, ...] = ()
    group: int = 0


class _Shape(NamedTuple):
    """Syntax of one kind of argument; optional arguments come last."""

    usage: str
    parse: Callable[[str], Any]
    format: Callable[[Any], str]
    is_optional: bool = False


def _one_of(choices: Sequence[str], refusal: str) -> _Shape:
    """An argument that is one of ``choices``; ``refusal`` is the error text for any other."""

    def parse(text: str) -> str:
        if text not in choices:
            raise ValueError(f"{text!r} {refusal}: write one of {', '.join(choices)}")
        return text

    return _Shape("|".join(choices), parse, str)


def _parse_nodes(text: str) -> tuple[int, ...]:
    nodes = tuple(_parse_node(part) for part in text.split(",") if part)
    if not nodes:
        raise ValueError(f"{text!r} names no nodes: write their numbers, as in 1,2")
    return nodes


def _parse_node(text: str) -> int:
    if not text.isascii() or not text.isdigit() or not 0 < int(text) < 1000:
        raise ValueError(f"{text!r} is not a node: write its number, 1 or more")
    return int(text)


def _parse_count(text: str) -> int:
    count = parse_whole(text)
    if count < 0:
        raise ValueError(f"{text!r} is not a count: write 0 or more")
    return count


def _parse_span(text: str) -> int:
    duration_us = parse_duration_us(text)
    if duration_us < 0:
        raise ValueError(f"{text!r}: this duration must not be negative")
    return duration_us


def _parse_period(text: str) -> int:
    period_us = parse_duration_us(text)
    if period_us < PERIOD_US_MIN:
        raise ValueError(f"{text!r} is too short for a flap period: write 2us or more")
    return period_us


def _parse_ppm(text: str) -> int:
    if not text.endswith("ppm"):
        raise ValueError(f"{text!r} is not a drift: write millionths, as in 5000ppm")
    ppm = parse_whole(text[:-3])
    if abs(ppm) > DRIFT_PPM_MAX:
        raise ValueError(f"{text!r}: clocks drift by at most {DRIFT_PPM_MAX}ppm here")
    return ppm


def _parse_quality(text: str) -> LinkQuality:
    """Read ``loss=0.05,delay_probability=0.1,delay_us=20000``; ``good`` is a perfect link."""
    perfect, given = LinkQuality(), {}
    known = [field.name for field in fields(LinkQuality)]
    for part in text.split(",") if text != "good" else ():
        name, equals, value = part.partition("=")
        if not equals or name not in known:
            raise ValueError(f"{part!r} is not a link quality; known: {', '.join(known)}")
        given[name] = _quality_value(getattr(perfect, name), value)
    try:
        return LinkQuality(**given)
    except AssertionError:
        raise ValueError(f"{text!r}: a probability is 0 to 1, a time not negative") from None


def _quality_value(default: Any, text: str) -> Any:
    try:
        if isinstance(default, tuple):
            low, _, high = text.partition("..")
            return (int(low), int(high))
        if isinstance(default, bool):
            return {"yes": True, "no": False}[text]
        return type(default)(text)
    except ValueError, KeyError:
        raise ValueError(f"{text!r} is not a value like {default!r}") from None


def _format_quality(quality: LinkQuality) -> str:
    perfect, parts = LinkQuality(), []
    for field in fields(LinkQuality):
        value = getattr(quality, field.name)
        if value == getattr(perfect, field.name):
            continue
        if isinstance(value, tuple):
            value = f"{value[0]}..{value[1]}"
        elif isinstance(value, bool):
            value = "yes" if value else "no"
        parts.append(f"{field.name}={value}")
    return ",".join(parts) or "good"


DISASTER = "disaster"
DISASTER_WAYS = ("restore", "recover")

_NODE = _Shape("NODE", _parse_node, str)
_NODES = _Shape("NODES", _parse_nodes, lambda nodes: ",".join(map(str, nodes)))
_COUNT = _Shape("COUNT", _parse_count, str)
_SPAN = _Shape("DURATION", _parse_span, format_duration)
_PERIOD = _Shape("DURATION", _parse_period, format_duration)
_JUMP = _Shape("DURATION", parse_duration_us, format_duration)  # back, when negative
_FOR = _Shape("[DURATION]", _parse_span, format_duration, is_optional=True)
_ROT = _one_of((*ROT_KINDS, ROT_AT_END, ROT_IN_LAST_WRITE), "does not rot")
_KIND = _one_of(ROT_KINDS, "does not decay")
_OTHER = _Shape("[NODE]", _parse_node, str, is_optional=True)
_LIST = _one_of(LISTS, "is not a list of addresses")
_NODE_FAULT = _one_of((*NODE_FAULTS, "fill"), "is not a node fault")
_MOMENT = _one_of(tuple(MOMENTS), "is not a moment")
_PPM = _Shape("MILLIONTHSppm", _parse_ppm, lambda ppm: f"{ppm}ppm")
_QUALITY = _Shape("QUALITY", _parse_quality, _format_quality)

_SHAPES: dict[str, tuple[_Shape, ...]] = {
    "crash": (_NODE,),
    "crash-after": (_NODE, _COUNT),
    "tear": (_NODE,),
    "kill": (_NODE,),
    "restart": (_NODE,),
    "restart-and-crash": (_NODE, _COUNT),
    "pause": (_NODE,),
    "resume": (_NODE,),
    "transfer": (_NODE,),
    "strike-leader": (_NODE_FAULT, _SPAN),
    "add-member": (_NODE,),
    "add-learner": (_NODE,),
    "add-witness": (_NODE,),
    "remove-member": (_NODE,),
    "promote-member": (_NODE,),
    "demote-member": (_NODE,),
    "replace-members": (_NODES, _NODES),
    "prefer": (_NODE, _COUNT),
    "strike-when": (_MOMENT, _NODES, _NODE_FAULT, _SPAN, _SPAN),
    "link-quality": (_QUALITY,),
    "slow-node": (_NODE, _QUALITY),
    "cut": (_NODE, _NODE),
    "partial": (_NODE, _NODE),
    "partition": (_NODES, _NODES),
    "isolate": (_NODE,),
    "isolate-inbound": (_NODE,),
    "isolate-outbound": (_NODE,),
    "clog-inbound": (_NODE,),
    "reset-links": (_NODE,),
    "bridge": (_NODES, _NODES, _NODE),
    "chain": (_NODES,),
    "clog": (_NODE, _NODE),
    "unclog": (_NODE, _NODE),
    "flap": (_NODE, _NODE, _PERIOD, _SPAN),
    "heal": (),
    "rot": (_NODE, _ROT),
    "decay": (_NODE, _KIND),
    "misdirect-write": (_NODE,),
    "lose-write": (_NODE,),
    "wipe": (_NODE,),
    "snapshot-volume": (_NODE,),
    "revert": (_NODE,),
    "mount": (_NODE,),
    "fail-sync": (_NODE,),
    "fail-reads": (_NODE,),
    "fill": (_NODE,),
    "heal-disk": (_NODE,),
    "slow-disk": (_NODE, _COUNT),
    "stall-disk": (_NODE, _SPAN),
    "jump-clock": (_NODE, _JUMP, _FOR),
    "drift-clock": (_NODE, _PPM),
    DISASTER: (_NODE, _one_of(DISASTER_WAYS, "is no way to make a cluster anew")),
    "move": (_NODE, _OTHER),
    "settings": (_NODE, _LIST),
    "unmount": (_NODE,),
    "old-copy": (_NODE,),
    "wrong-volume": (_NODE,),
    "replace-disk": (_NODE,),
    "reinstall": (_NODE,),
    "clone": (_NODE, _SPAN),
    "recover": (_NODE, _NODES),
    "restore": (_NODE, _NODES),
}

ACTIONS = tuple(_SHAPES)
"""Names of all actions."""

FOUNDED = frozenset(ACTIONS[ACTIONS.index("move") :])
"""Actions that require ``set founding 1``."""


def method_name(name: str) -> str:
    """The method of VirtualCluster that carries the action out."""
    return name.replace("-", "_")


def usage(name: str) -> str:
    """How the action is written, for help and error messages."""
    return " ".join([name, *(shape.usage for shape in _SHAPES[name])])


def format_action(action: Action) -> str:
    """Format an action for a scenario file, without its time."""
    shapes = _SHAPES[action.name]
    words = [shape.format(value) for shape, value in zip(shapes, action.arguments, strict=False)]
    where = ["group", str(action.group)] if action.group else []
    return " ".join([*where, action.name, *words])


def parse_action(at_us: int, words: list[str]) -> Action:
    """Parse an action.

    Raises:
        ValueError: unknown action or invalid arguments; the message gives the usage.
    """
    group = 0
    if words[0] == "group":
        if len(words) < 3 or (group := parse_whole(words[1])) < 1:
            raise ValueError("write a group's number and an action, as in `group 2 crash 1`")
        words = words[2:]
    name, *rest = words
    if name not in _SHAPES:
        raise ValueError(f"unknown action {name!r}; known: {', '.join(ACTIONS)}")
    shapes = _SHAPES[name]
    needed = sum(not shape.is_optional for shape in shapes)
    if not needed <= len(rest) <= len(shapes):
        count = f"{needed}" if needed == len(shapes) else f"{needed} to {len(shapes)}"
        raise ValueError(f"{name} takes {count} arguments: {usage(name)}")
    values = [shape.parse(word) for shape, word in zip(shapes, rest, strict=False)]
    return Action(at_us, name, tuple(values), group)


def nodes_of(action: Action) -> list[int]:
    """All nodes that the action names."""
    named: list[int] = []
    for shape, value in zip(_SHAPES[action.name], action.arguments, strict=False):
        if shape in (_NODE, _OTHER):
            named.append(value)
        elif shape is _NODES:
            named += value
    return named
