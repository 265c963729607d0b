"""Which version of each replicated class the cluster runs, and the switch to another.

Version 0 means that the class is not active. What a call does depends on this table and never on
the code that a node happens to have; a node without the listed code stops.

Invariants:
    * every object's class is in ``State.classes``, and the object has that version
    * a switch converts all objects of the class, or changes nothing
"""

from __future__ import annotations

from typing import NamedTuple

from quorate.errors import InvariantBroken
from quorate.objects.instance import Instance
from quorate.objects.wire import pack_call
from quorate.tree import objects
from quorate.tree.state import State
from quorate.tree.watching import EventSink


class Switch(NamedTuple):
    """Activates, upgrades or retires a class.

    Attributes:
        epoch: of the leader that saw the code on every member; a later one checks again.
        previous: the version that it replaces.
        conversion: the fingerprint of the conversion; 0 if there is none.
    """

    epoch: int
    previous: int
    version: int
    fingerprint: int
    conversion: int
    name: bytes


def active_version(state: State, name: bytes) -> int:
    """The version that the cluster runs; 0: none."""
    return state.classes[name][0] if name in state.classes else 0


def convert_all(state: State, run: Switch, date_ms: int) -> dict[bytes, Instance] | str:
    """The converted objects by path, or why one cannot be converted. Changes nothing."""
    host = state.host
    converted: dict[bytes, Instance] = {}
    for path in sorted(state.objects):
        instance = state.objects[path].instance
        if instance.name != run.name:
            continue
        if not run.version:
            return f"{path.decode()} still exists; delete it"
        seed = (state.zxid << 32 | len(converted)) & (2**64 - 1)
        call = pack_call(b"upgrade ", state.time_ms, date_ms, seed)
        host.running = ("upgrade", run.name, path, call)
        try:
            converted[path] = instance.converted(host.classes[run.name][run.version], call)
        except (MemoryError, InvariantBroken):
            raise
        except Exception as error:
            return f"{path.decode()} cannot be converted: {error!r}"[:500]
        finally:
            host.running = None
    return converted


def is_current(state: State, run: Switch, epoch: int) -> bool:
    """Whether what the proposer saw still holds."""
    return run.epoch == epoch and run.previous == active_version(state, run.name)


def switch(state: State, watches: EventSink, run: Switch, epoch: int, date_ms: int) -> None:
    """Apply a switch.

    Raises:
        ClassMissing: this node lacks the code.
    """
    host = state.host
    if not is_current(state, run, epoch):
        return
    if run.version:
        host.require(run.name, run.version, run.fingerprint, run.conversion)
    host.wants_snapshot |= run.previous != 0
    converted = convert_all(state, run, date_ms)
    if isinstance(converted, str):
        return
    state.zxid += 1
    if run.version:
        state.classes[run.name] = (run.version, run.fingerprint)
    else:
        del state.classes[run.name]
    for path, instance in converted.items():
        znode = state.objects[path]
        state.touch(path, znode)
        znode.instance = host.instances[path] = instance
        objects.changed(state, watches, path, znode, instance.pair[1], state.zxid, date_ms)
        objects.wake(state, watches, path, state.zxid, date_ms)
    host.reports.append(("class_switched", {"name": run.name.decode(), "version": run.version}))


def bind(state: State) -> None:
    """Give the objects of a restored tree their code.

    Raises:
        ClassMissing: this node lacks some.
    """
    host = state.host
    for name, (version, fingerprint) in state.classes.items():
        host.require(name, version, fingerprint)
    for znode in state.objects.values():
        name = znode.instance.name
        znode.instance.bind(host.classes[name][active_version(state, name)])
    host.instances = {path: znode.instance for path, znode in state.objects.items()}
    # Timers are not stored: trying the calls once sets them again.
    host.due_ms = {path: 0 for path, znode in state.objects.items() if znode.children}
