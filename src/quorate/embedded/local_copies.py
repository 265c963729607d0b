"""``member.local``: copies of a member's objects, made in the reader's thread without a lock.

Each thread applies an object's history to a private copy, and gives its caller a copy of that.

Invariants:
    * the node's living object is never read, so no reader sees half a command
    * a copy that was handed out is never changed, and nothing is derived from it
"""

import struct
import threading
from typing import Any, Final, TypeVar

from quorate.client.config.address import encode_path
from quorate.embedded.node_thread import NodeThread
from quorate.errors import CallFailed, UsageError
from quorate.objects.classes import ObjectClass, register
from quorate.objects.running import Copy, History
from quorate.objects.values import Unfit
from quorate.objects.wire import BASE_BYTES_MAX
from quorate.tree.store.znode import ObjectZnode
from quorate.tree.tree import Tree

T = TypeVar("T")

PATHS_MAX: Final = 10_000
"""Maximum number of objects whose copies one thread keeps."""


def _holds_other_znode(tree: Tree, path: bytes) -> bool:
    """Whether something other than an object is there; only to explain a mistake."""
    try:
        return not isinstance(tree.state.znodes.get(path), ObjectZnode | None)
    except AssertionError, IndexError, struct.error:  # the node's thread is moving a page
        return False


class _PerThread(threading.local):
    def __init__(self) -> None:
        # path -> encoded path, class, private copy, the caller's copy
        self.copies: dict[str, tuple[bytes, type, Copy, Any]] = {}


class LocalCopies:
    """The copies that the program's threads have of one member's objects."""

    def __init__(self, thread: NodeThread) -> None:
        self._thread = thread
        self._own = _PerThread()

    def get(self, path: str, cls: type[T]) -> T:
        """A copy of this member's object, as of now; ``cls()`` if the path does not exist.

        Raises:
            UsageError: the path holds something else, or the member lacks the class.
            CallFailed: this member's copy is in doubt.
            QuorateError: the member is closed or has failed.
        """
        known, tree = self._own.copies.get(path), self._thread.tree
        if known is not None and tree is not None:
            it: T
            wire_path, known_cls, copy, it = known
            instance = tree.host.instances.get(wire_path)
            if instance is not None and known_cls is cls and not tree.host.doubts:
                history: History = instance.history
                if history is copy.history and len(history.calls) == copy.at:
                    return it
        it = self._renew(path, cls)
        return it

    def _renew(self, path: str, cls: type) -> Any:
        tree = self._thread.tree
        if tree is None:
            raise self._thread.why_unusable()
        wire_path, wanted, copies = encode_path(path, ""), register(cls), self._own.copies
        if wanted.name.encode() not in tree.host.classes:
            raise UsageError(f"this member does not have {wanted.name}; add it to objects=[...]")
        known, instance = copies.pop(path, None), tree.host.instances.get(wire_path)
        if instance is None:
            if _holds_other_znode(tree, wire_path):
                raise UsageError(f"{path} is not an object; read it with member.client.get")
            return wanted.cls()
        if instance.name != wanted.name.encode():
            raise UsageError(f"{path} is a {instance.name.decode()}, not a {wanted.name}")
        if wire_path in tree.host.doubts:
            raise CallFailed(f"this member's copy of {path} is wrong, and not repaired yet")
        copy = Copy() if known is None else known[2]
        history = instance.history
        try:
            it = _detached(copy, history, instance.active.lineage, wanted)
        except Unfit as error:
            raise UsageError(f"this program's {wanted.name} cannot hold {path}: {error}") from None
        if len(copies) >= PATHS_MAX:
            del copies[next(iter(copies))]
        copies[path] = (wire_path, cls, copy, it)
        return it


def _detached(copy: Copy, history: History, lineage: bytes, wanted: ObjectClass) -> Any:
    """Update the private copy; return an equal object of the wanted class that shares nothing."""
    kind, base, calls, shape, version, saved, saved_at = history
    if len(calls) > saved_at or not shape:
        owner = kind if shape else kind.owner
        base = owner.layout.save(copy.of(history), BASE_BYTES_MAX)[0]
        shape, version = shape or owner.layout.shape, owner.version
    else:
        base = saved or base
        copy.begin(history)
    if shape == wanted.layout.shape:
        return wanted.load(base)
    return wanted.layout.convert(base, shape, version, wanted.layout.follow(lineage))
