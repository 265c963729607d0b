# Written by tests/tidy/sync_twin.py from ../transaction.py: change that one.
"""Transactions: several writes applied atomically (ZooKeeper's ``multi``)."""

from __future__ import annotations

from collections.abc import Sequence
from types import TracebackType
from typing import Any, Generic, Self, TypeVar

from quorate.client.address import encode_path
from quorate.client.core import requests
from quorate.client.sync.engine import Engine
from quorate.client.values import OPEN_ACL, AclEntry, Stat
from quorate.errors import UsageError

T = TypeVar("T")


class Result(Generic[T]):
    """The result of one part of a transaction, available after the commit."""

    _value: T

    @property
    def value(self) -> T:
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

    def __init__(self, engine: Engine, root: str) -> None:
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
    ) -> Result[str]:
        """Create a znode; the result is its path."""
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
        return self._add(requests.create(part, wire_path, path))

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
        """
        parts, self._parts = self._parts, []
        results, self._results = self._results, []
        if not parts:
            return
        root_size = len(self._root)
        values = self._engine.call(requests.Multi(parts))
        for result, value in zip(results, values, strict=True):
            result._value = value[root_size:] if isinstance(value, str) else value  # noqa: SLF001

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if kind is None:
            self.commit()

    def _add(self, part: requests.Request[Any]) -> Result[Any]:
        result: Result[Any] = Result()
        self._parts.append(part)
        self._results.append(result)
        return result
