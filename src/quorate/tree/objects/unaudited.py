"""Counts what objects have grown by since their audits, for the cap on data.

Saving an object after every command would be slow. So the bytes of each command are a *guess* of
its growth, until the object is audited, or *measured* because the guesses keep a write out.

None of this is replicated state, but a replay of a recording must find the same sums. So they do
not depend on when a process happens to save an object.
"""

from quorate.tree.limits.footprint import OBJECT_FACTOR
from quorate.tree.state import State
from quorate.tree.store.znode import ObjectZnode


def guess(state: State, path: bytes, call_bytes: int) -> None:
    """A command of this size has changed an object."""
    added_bytes = OBJECT_FACTOR * call_bytes
    state.guesses[path] = state.guesses.get(path, 0) + added_bytes
    state.guessed_bytes += added_bytes
    state.size_bytes += added_bytes


def settle(state: State, path: bytes, znode: ObjectZnode, grown_bytes: int = 0) -> None:
    """The object's saved size is known to be that of its ``data``, and ``grown_bytes``."""
    state.drop_guess(path)
    state.size_bytes += OBJECT_FACTOR * (grown_bytes - znode.grown_bytes)
    znode.grown_bytes = grown_bytes


def measure(state: State) -> None:
    """Replace all guesses by the objects' sizes."""
    for path in list(state.guesses):
        znode = state.objects[path]
        instance = znode.instance
        saved: bytes | None = instance.base() if instance.is_audited else instance.data()
        settle(state, path, znode, max(0, len(saved or b"") - len(znode.data or b"")))
