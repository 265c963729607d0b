"""Read-only views of an engine and its messages, for tools that show a run.

The base ``Inspector`` works with any engine, from its statistics and the fields of its messages.
An engine's ``INSPECTOR`` adds votes, timers and the terms of its paper; ``registry.py`` finds it.

Invariant: inspecting an engine does not change it.
"""

from enum import Enum
from typing import Any, NamedTuple

from quorate.consensus.engine import Message


class Purpose(Enum):
    """What a message is for. A vote is a refusal if its first value is False."""

    PRE_VOTE_REQUEST = "pre-vote request"
    PRE_VOTE = "pre-vote"
    VOTE_REQUEST = "vote request"
    VOTE = "vote"
    ELECTION = "election"  # any other part of a change of leader
    REPAIR = "repair"
    DATA = "data"
    ROUTINE = "routine"


class MessageView(NamedTuple):
    """One message.

    Attributes:
        kind: a short name; it determines ``purpose`` and ``text``.
        purpose: decides how the message is drawn.
        text: describes it, with ``{epoch}`` and ``{0}``, ``{1}`` ... for the values.
        epoch: that it belongs to; 0: none.
        values: numbers and flags.
        label: the name on its arrow, if that is not ``kind``.
    """

    kind: str
    purpose: Purpose
    text: str
    epoch: int = 0
    values: tuple[object, ...] = ()
    label: str = ""


class NodeView(NamedTuple):
    """The state of one engine, without its log.

    Attributes:
        role: "leader", "candidate", "pre_candidate"; anything else is shown as a follower.
        epoch: the highest that it has seen or promised.
        leader: of that epoch; 0: unknown.
        commit_index: as far as this node knows.
        vote: the node that it supports in this epoch; 0: none.
        deadline_ms: when it will campaign, on its own clock; 0: no timer runs.
        now_ms: its own clock.
        accepted: the highest epoch whose proposals it has accepted, if the engine tells that
            from the one that it has promised.
    """

    role: str
    epoch: int
    leader: int
    commit_index: int
    vote: int = 0
    deadline_ms: int = 0
    now_ms: int = 0
    accepted: int | None = None


class Inspector:
    """Describes any engine."""

    def vocabulary(self) -> dict[str, str]:
        """The engine's name for an epoch, and its reason for each kind of step.

        The keys are listed in docs/reference/run-page.md.
        """
        return {"epoch": "epoch"}

    def node(self, engine: Any) -> NodeView:
        """The state of an engine, which may be wrapped."""
        now = engine.statistics()
        return NodeView(now.role, now.epoch, now.leader, now.commit_index)

    def message(self, message: Message) -> MessageView:
        """A message by its class name and its numeric fields."""
        kind = type(message).__name__
        fields = getattr(message, "__dataclass_fields__", ())
        names = [name for name in fields if isinstance(getattr(message, name), int)]
        parts = [f"{name.replace('_', ' ')} {{{place}}}" for place, name in enumerate(names)]
        purpose = Purpose.DATA if hasattr(message, "entries") else Purpose.ROUTINE
        values = tuple(getattr(message, name) for name in names)
        return MessageView(kind, purpose, ", ".join([kind, *parts]), 0, values)
