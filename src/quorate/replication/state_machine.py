"""The StateMachine interface: what a replica applies committed batches to.

Same initial state + same batches in the same order = same state, on every node and on every
replay. So ``apply`` sees only the batch and the context that the log carries: never a clock,
never a random number, never the node it runs on (except to know for whom replies are due).

This module is not compiled: programs could not inherit from a compiled protocol.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Protocol

from quorate.replication.apply_context import ApplyContext

__all__ = ["ApplyContext", "StateMachine"]


class StateMachine(Protocol):
    """A deterministic state machine (Schneider 1990)."""

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        """Apply one batch and return its result, which reaches the submitter when local.

        An exception is a bug and stops the node: errors of commands are results.
        """

    def snapshot(self) -> Iterator[bytes]:
        """Begin a snapshot of the state as it is now; yield it in chunks while applies go on.

        The chunks together are exact: nothing applied after this call shows in them. At most one
        snapshot is in progress at a time; closing the iterator aborts it.
        """

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state by a snapshot's. Chunk boundaries may differ from those yielded.

        Raises:
            CorruptData: the bytes are not a snapshot of this state machine; the state is undefined.
        """

    def digest(self) -> int:
        """A 64-bit digest of the state: equal states, equal digests, on every node."""
