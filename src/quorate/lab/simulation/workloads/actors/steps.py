"""Syntax of the ``actors`` workload's steps. docs/internals/workloads.md describes the verbs."""

from typing import Final

from quorate.lab.simulation.checks.actors import ACCOUNTS, LEGS_MAX
from quorate.lab.simulation.units import parse_whole
from quorate.lab.simulation.workloads.syntax import Syntax, at_least

PROCESS_FAULTS: Final = ("kill", "crash", "pause", "cut", "stall", "deafen", "lag", "reset")
CONNECTION_FAULTS: Final = ("delay", "mute", "drop", "strand", "sever")
ORDERS: Final = ("get", "deposit", "transfer", "audit", "post", "promise", "plan", "poison", "set")

_SEVERAL: Final = "KEY KEY" + " KEY?" * (LEGS_MAX - 2)


def _parse_count(text: str) -> int:
    if not 0 < (count := parse_whole(text)) < LEGS_MAX:
        raise ValueError(f"{text} is out of range; write 1 to {LEGS_MAX - 1}")
    return count


STEPS: Final = Syntax(
    {
        "settings": "timeout= hangup= request= patience= idle= quiet= entry= caller old port",
        **dict.fromkeys(("get", "set", "depose"), "KEY"),
        "deposit": "KEY down= poor= fail mail delay= key=",
        "transfer": f"{_SEVERAL} think= nested fail mail key=",
        "audit": f"{_SEVERAL} think= mail",
        "post": f"{_SEVERAL} down= fail mail delay= key=",
        **dict.fromkeys(("promise", "plan"), "KEY after= times= mail key="),
        "poison": "KEY mail key=",
        "clock": "KEY? ahead= behind=",
        **dict.fromkeys(("term", *PROCESS_FAULTS, *CONNECTION_FAULTS), "KEY? for="),
        "lag": "KEY? for= by=",
    },
    KEY="|".join(ACCOUNTS),
    key=parse_whole,
    **dict.fromkeys(("times", "entry"), _parse_count),
    **dict.fromkeys(("timeout", "request", "patience", "idle", "quiet"), at_least("1ms")),
    **dict.fromkeys(
        ("for", "by", "think", "down", "after", "hangup", "ahead", "behind"), at_least("0s")
    ),
)
