"""A leader's volatile state for membership changes and leadership transfers.

A new leader resumes a change from the configuration in its log; only the requesters' tokens and the
catch-up progress are lost. The rules are in ``membership.py`` and ``transfer.py``.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field

from quorate.consensus.engine import ChangeOutcome, MembershipAnswer


@dataclass(slots=True)
class Round:
    """A catch-up round of a future voter (dissertation §4.2.1)."""

    number: int
    target_index: int
    started_ms: int
    mark: tuple[int, int] = (0, 0)  # match index and snapshot offset at its last progress
    marked_ms: int = 0
    is_ready: bool = False


@dataclass(slots=True)
class ChangeState:
    """A change of membership as its leader sees it.

    Attributes:
        is_open: the configuration in force is not the last one, or not committed: any commit may
            trigger the next step.
        tokens: waiting requests, and the answer each gets when the last step is committed.
        catching_up: the members that must catch up first.
        leaving: removed members that still receive the log, each with a deadline (0 until the
            removal is committed).
        last_failure: why the last change was aborted.
    """

    is_open: bool = False
    tokens: list[tuple[Hashable, ChangeOutcome, str]] = field(default_factory=list)
    catching_up: dict[int, Round] = field(default_factory=dict)
    leaving: dict[int, int] = field(default_factory=dict)
    last_failure: str = ""

    def answers(self, index: int) -> tuple[MembershipAnswer, ...]:
        """Return and clear the answers for all waiting requests."""
        due = [MembershipAnswer(token, what, index, why) for token, what, why in self.tokens]
        self.tokens.clear()
        return tuple(due)

    def lost(self) -> tuple[MembershipAnswer, ...]:
        """Answer all waiting requests with UNKNOWN, because leadership was lost."""
        reason = "leadership was lost; the next leader may go on: look at the configuration"
        self.tokens = [(token, ChangeOutcome.UNKNOWN, reason) for token, _, _ in self.tokens]
        return self.answers(0)


@dataclass(slots=True)
class TransferState:
    """State for transfers that the leader starts on its own.

    Attributes:
        is_resigning: this leader is removed, and leads only until a successor can take over.
        is_resigned: it stops leading in this turn.
        durable_mark: our durable index when it last moved, and when that was.
        preferred: the higher-priority member, and since when it has been eligible.
        declined: voters that did not take over from this leader while its disk was full.
        not_before_ms: earliest time of the next automatic transfer after a failed one.
    """

    is_resigning: bool = False
    is_resigned: bool = False
    durable_mark: tuple[int, int] = (0, 0)
    preferred: tuple[int, int] = (0, 0)
    declined: set[int] = field(default_factory=set)
    not_before_ms: int = 0
