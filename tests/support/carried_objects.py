"""An object in a runner, and a node's copy that follows it by its changes alone."""

from copy import copy
from typing import Any

from quorate.objects.active import load_instance
from quorate.objects.runner.live import LiveObject
from quorate.objects.stored import StoredInstance
from quorate.objects.wire import BASE_BYTES_MAX, OUT_OF_STEPS
from quorate.tree.tree import Tree


class _Sparing(LiveObject):
    """Sends a base only if it must, so that small states have changes too."""

    def _is_base_due(self) -> bool:
        return False


class Pair:
    """After each command the node's copy, restored from its record, must equal the runner's.

    Attributes:
        changes, bases: the sizes of those that were sent.
    """

    def __init__(self, active: Any, base: bytes) -> None:
        self.stored = StoredInstance.of_base(active, b"/o", base)
        self.live = _Sparing(active, b"/o", self.stored.history._replace(calls=[]))
        self.live.whole_bytes = 0
        self.changes: list[int] = []
        self.bases: list[int] = []

    def command(self, call: bytes) -> bytes:
        live, active = self.live, self.live.active
        live.change = b""
        answer = live.command(call)
        if live.change:
            self.stored.take(live.change, is_base=live.is_base)
            (self.bases if live.is_base else self.changes).append(len(live.change))
        self.stored = load_instance(self.stored.record(), b"/o", {active.name: active})
        assert not self.stored.is_lost
        assert self.stored.base() == active.kind.layout.save(live.live_object(), BASE_BYTES_MAX)[0]
        return answer


def shadow(tree: Tree) -> None:
    """Repeat in a ``Pair`` each command that runs in this tree; both must do the same."""
    pairs: dict[bytes, tuple[Any, int, Pair]] = {}

    def observe(path: bytes, call: bytes, answer: bytes, *_: int) -> None:
        if path not in tree.state.objects:
            return
        instance = tree.state.objects[path].instance
        known, version, pair = pairs.get(path, (None, 0, None))
        base = copy(instance).base()
        if known is instance and version == instance.active.version and answer != OUT_OF_STEPS:
            assert (pair.command(call), pair.stored.base()) == (answer, base), "the runner differs"
        else:
            pairs[path] = (instance, instance.active.version, Pair(instance.active, base))

    tree.host.observer = observe
