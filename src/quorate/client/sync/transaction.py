# Written by tools/sync_twin.py from client/transaction.py: change that one.
"""Transactions: several writes applied atomically (ZooKeeper's ``multi``)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Generic, Self, TypeVar

from quorate.client.address import encode_path
from quorate.client.clock import due
from quorate.client.core import requests
from quorate.client.errors import ExpiredBefore, HoldLostBefore, Refused
from quorate.client.sync.engine import Engine
from quorate.client.sync.recipes.hold import Hold
from quorate.client.values import OPEN_ACL, AclEntry, Created, Stat
from quorate.errors import QuorateError, UsageError

T_co = TypeVar("T_co", covariant=True)


class Result(Generic[T_co]):
    """The result of one part of a transaction, available after the commit."""

    _value: T_co

    @property
    def value(self) -> T_co:
        """The result.

        Raises:
            UsageError: the transaction is not committed.
        """
        if not hasattr(self, "_value"):
            raise UsageError("the transaction is not committed: leave its block first")
        return self._value


class Transaction:
    """Collects writes and commits them when its block exits. Made by ``Client.transaction``.

    Parts see the effects of earlier parts. An exception in the block sends nothing. If the service
    refuses a part, that part's error is raised, ``error.part`` tells which, and nothing happened.
    """

    def __init__(
        self, engine: Engine, root: str, under: Hold | None = None, timeout_ms: float | None = None
    ) -> None:
        if under is not None and getattr(under, "engine", None) is not engine:
            raise UsageError(
                f"under takes a Hold of the same client, not {under!r}; "
                "other clients can call check(hold.path) in their transaction"
            )
        self._under, self._timeout_ms = under, timeout_ms
        self._sizes: dict[requests.Request[Any], int] = {}  # of the data of each create
        self._engine = engine
        self._root = root
        self._parts: list[requests.Request[Any]] = []
        self._results: list[Result[Any]] = []

    def create(
        self,
        path: str,
        data: bytes = b"",
        *,
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl_ms: int | None = None,
        acl: Sequence[AclEntry] = OPEN_ACL,
    ) -> Result[Created]:
        """Create a znode; the result is its path, with ``.stat`` and ``.fence``.

        The Stat's dates are 0 unless the transaction also has a ``set``: the reply omits them.
        """
        wire_path = encode_path(path, self._root, sequential=sequential)
        part = requests.create_part(
            wire_path,
            data,
            acl,
            ephemeral=ephemeral,
            sequential=sequential,
            container=container,
            ttl_ms=ttl_ms,
        )
        request = requests.create(part, wire_path, path)
        self._sizes[request] = memoryview(data).nbytes
        return self._add(request)

    def set(self, path: str, data: bytes, *, version: int | None = None) -> Result[Stat]:
        """Replace data; the result is the new Stat."""
        wire_path = encode_path(path, self._root)
        return self._add(requests.set_data(wire_path, path, data, version))

    def delete(self, path: str, *, version: int | None = None) -> Result[None]:
        """Delete a znode without children."""
        return self._add(requests.delete(encode_path(path, self._root), path, version))

    def check(self, path: str, *, version: int | None = None) -> Result[None]:
        """Require that this znode exists and has this version."""
        return self._add(requests.check(encode_path(path, self._root), path, version))

    def commit(self) -> None:
        """Commit the transaction; leaving the block does this.

        Raises:
            Refused: the error of the part that was refused; nothing happened.
            HoldLostBefore: the hold given as ``under`` is over; nothing happened.
        """
        parts, self._parts = self._parts, []
        results, self._results = self._results, []
        sizes, self._sizes = self._sizes, {}
        if not parts:
            return
        under = self._under
        if under is None:
            multi = requests.Multi(parts)
        else:
            # The guard comes first, or the next holder's changes would show as other errors.
            multi = requests.Multi([under.contender.guard(), *parts], first=-1)
            multi.is_bound = True
        multi.due_ms = due(self._timeout_ms)
        values = self._engine.call(multi) if under is None else self._call_under(under, multi)
        # The reply has no Stat for a new znode, but everything except its date is known.
        date_ms = next((value.mtime for value in values if isinstance(value, Stat)), 0)
        for part, result, value in zip(parts, results, values[-len(parts) :], strict=True):
            if isinstance(value, str):
                zxid, owner = multi.zxid, self._engine.core.session.id * part.is_ephemeral
                stat = Stat(zxid, zxid, date_ms, date_ms, 0, 0, 0, owner, sizes[part], 0, zxid)
                value = Created(value[len(self._root) :], stat)
            result._value = value  # noqa: SLF001

    def _call_under(self, hold: Hold, multi: requests.Multi) -> list[str | Stat | None]:
        refusal: QuorateError | None = None
        if hold.is_sure:
            try:
                return self._engine.call(multi)
            except ExpiredBefore as error:
                refusal = error
            except Refused as error:
                if error.part != -1:
                    raise
                refusal = error
        self._engine.refute(hold.contender, refusal)
        reason = hold.lost or "it was released"
        raise HoldLostBefore(
            f"the hold on {hold.contender.parent} is over: {reason}; the transaction did not happen"
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            self.commit()

    def _add(self, part: requests.Request[Any]) -> Result[Any]:
        result: Result[Any] = Result()
        self._parts.append(part)
        self._results.append(result)
        return result
