"""All messages of Raft: those of ``common/``, and its own for elections and removals.

``term`` is the sender's current term, with one exception: a request for a pre-vote carries the term
that its sender *would* campaign in.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from quorate.consensus.common.messages import (
    Append,
    AppendRejected,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    InstallChunk,
    InstallReply,
    LeasePromise,
    ReadReply,
    ReadRequest,
    RepairAnswer,
    RepairQuery,
    TermNotice,
    TimeoutNow,
)

__all__ = [
    "Append",
    "AppendRejected",
    "AppendReply",
    "Heartbeat",
    "HeartbeatReply",
    "InstallChunk",
    "InstallReply",
    "LeasePromise",
    "RaftMessage",
    "ReadReply",
    "ReadRequest",
    "RemovalNotice",
    "RepairAnswer",
    "RepairQuery",
    "TermNotice",
    "TimeoutNow",
    "VoteReply",
    "VoteRequest",
]


@dataclass(slots=True)
class VoteRequest:
    """RequestVote for ``term`` (§5.2, §5.4.1), or a pre-vote (dissertation §9.6)."""

    term: int
    last_index: int
    last_term: int
    is_pre_vote: bool
    is_forced: bool  # the leader itself told us to campaign: overrides stickiness (§3.10)


@dataclass(slots=True)
class VoteReply:
    """Answer to a vote. ``request_term`` repeats the request's term, ``term`` is the voter's own.

    Only ``request_term`` says which vote this answers: a voter that refuses without taking the
    candidate's term would otherwise be ignored as outdated, and both would wait for ever.
    """

    term: int
    request_term: int
    is_pre_vote: bool
    is_granted: bool


@dataclass(slots=True)
class RemovalNotice:
    """The committed configuration at ``index`` excludes the recipient (§4.2.3)."""

    term: int
    index: int


RaftMessage: TypeAlias = (
    VoteRequest
    | VoteReply
    | Append
    | AppendReply
    | AppendRejected
    | Heartbeat
    | HeartbeatReply
    | LeasePromise
    | TermNotice
    | ReadRequest
    | ReadReply
    | InstallChunk
    | InstallReply
    | TimeoutNow
    | RepairQuery
    | RepairAnswer
    | RemovalNotice
)
