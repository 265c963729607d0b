"""Which code of each replicated class the cluster runs, and the switch to other code.

What a call does depends on this table, and never on the code that a node is offered.

Invariants:
    * every object's class is in ``State.classes``
    * at feature level 2 a switch converts nothing: an object is converted by its next command or
      audit, and is read as if it had been
    * at level 3 a runner converts the objects of users' classes, before any call
    * at level 1 a switch converts all objects of the class, or changes nothing
"""

from typing import Any, NamedTuple

from quorate.errors import InvariantBroken
from quorate.objects.active import ActiveClass
from quorate.objects.declare import LATEST_BEHAVIOUR
from quorate.objects.wire import pack_call
from quorate.replication.old_levels import LEVEL_WITH_RUNNERS
from quorate.tree.objects import parked_calls, znodes
from quorate.tree.state import State
from quorate.tree.watching.watch_events import EventSink


class Switch(NamedTuple):
    """Activates, upgrades or retires a class.

    Attributes:
        epoch: of the leader that saw the code on every member; a later one checks again.
        previous: the version that it replaces.
        version: 0 retires the class.
        conversion: the shape of the new state; at level 1 the fingerprint of the conversion.
        lineage: for conversions; empty at level 1.
        behaviour: see ``ActiveClass``; ``FIRST_BEHAVIOUR`` needs level 3.
    """

    epoch: int
    previous: int
    version: int
    fingerprint: int
    conversion: int
    name: bytes
    lineage: bytes = b""
    behaviour: int = LATEST_BEHAVIOUR


def active_version(state: State, name: bytes) -> int:
    """The version that the cluster runs; 0: none."""
    return state.classes[name].version if name in state.classes else 0


def switch_to(state: State, kind: Any, epoch: int, behaviour: int = LATEST_BEHAVIOUR) -> Switch:
    """The level 2 switch to an ``ObjectClass``. Leaving level 1 keeps code and version."""
    name = kind.name.encode()
    active = state.classes.get(name) or ActiveClass(name)
    version = max(active.version + bool(active.lineage), kind.version)
    layout = kind.layout if state.level >= LEVEL_WITH_RUNNERS else kind.node_layout
    lineage = layout.follow(active.lineage, None if active.kind is None else active.kind.layout)
    code = (kind.fingerprint, layout.shape)
    return Switch(epoch, active.version, version, code[0], code[1], name, lineage, behaviour)


def take_over(active: ActiveClass, run: Switch, since: bytes) -> None:
    """Set a row of the table."""
    active.version, active.fingerprint = run.version, run.fingerprint
    if run.lineage:
        active.shape, active.lineage, active.since = run.conversion, run.lineage, since
        active.behaviour = run.behaviour


def is_current(state: State, run: Switch, epoch: int) -> bool:
    """Whether what the proposer saw still holds."""
    active = state.classes.get(run.name) or ActiveClass(run.name)
    if active.lineage and run.version and (not run.lineage or run.version == active.version):
        return False
    return run.epoch == epoch and run.previous == active.version


def switch(state: State, watches: EventSink, run: Switch, epoch: int, date_ms: int) -> None:
    """Apply a switch.

    Raises:
        ClassMissing: this node lacks the code.
    """
    if not is_current(state, run, epoch):
        return
    host = state.host
    host.wants_snapshot |= run.previous != 0
    converted = {} if run.lineage else convert_all(state, run, date_ms)
    if isinstance(converted, str):
        return
    state.zxid += 1
    if run.version:
        active = state.classes.setdefault(run.name, ActiveClass(run.name))
        take_over(active, run, pack_call(b"", state.time_ms, date_ms, state.zxid))
        host.bind(active)
    else:
        del state.classes[run.name]
    state.note_classes()
    for path, instance in converted.items():
        znode = state.objects[path]
        state.touch(path, znode)
        znode.instance = host.instances[path] = instance
        znodes.changed(state, watches, path, znode, instance.history.base, state.zxid, date_ms)
        parked_calls.wake(state, watches, path, state.zxid, date_ms)
    if run.lineage:
        _note_work(state, run.name)
    if run.version != run.previous:
        fields = {"name": run.name.decode(), "version": run.version}
        host.reports.append(("class_switched", fields))


def convert_all(state: State, run: Switch, date_ms: int) -> dict[bytes, Any] | str:
    """At level 1: the converted objects by path, or why one cannot be converted. Changes nothing.

    Raises:
        ClassMissing: this node lacks the code.
    """
    host = state.host
    paths = [path for path, znode in state.objects.items() if znode.instance.name == run.name]
    if not run.version:
        return f"{min(paths).decode()} still exists; delete it" if paths else {}
    kind = host.level1(run.name, run.version, run.fingerprint, run.conversion)
    converted: dict[bytes, Any] = {}
    for path in sorted(paths):
        seed = (state.zxid << 32 | len(converted)) & (2**64 - 1)
        call = pack_call(b"upgrade ", state.time_ms, date_ms, seed)
        host.running = ("upgrade", run.name, path, call)
        try:
            converted[path] = state.objects[path].instance.upgraded(kind, call)
        except MemoryError, InvariantBroken:
            raise
        except Exception as error:
            return f"{path.decode()} cannot be converted: {error!r}"[:500]
        finally:
            host.running = None
    return converted


def bind(state: State) -> None:
    """Give the objects of a restored tree their code.

    Raises:
        ClassMissing: this node lacks some.
    """
    host = state.host
    for active in state.classes.values():
        host.bind(active)
    state.note_classes()
    for znode in state.objects.values():
        if not znode.instance.is_audited:
            znode.instance.bind()
    host.instances = {path: znode.instance for path, znode in state.objects.items()}
    for name in state.classes:
        _note_work(state, name)


def _note_work(state: State, name: bytes) -> None:
    """List the objects to convert, and have parked calls tried, which also sets their timers."""
    host = state.host
    for path, znode in state.objects.items():
        instance = znode.instance
        if instance.name == name:
            if instance.is_outdated:
                host.outdated[path] = None
            if znode.children:
                host.timers.set(path, 0)
