"""A leader's volatile state for membership changes.

A new leader resumes a change from the configuration in its log; only the requesters' tokens and the
catch-up progress are lost. The rules are in ``membership.py``.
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
