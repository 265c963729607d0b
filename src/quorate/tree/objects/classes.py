"""Which code of each replicated class the cluster runs, and the switch to other code.

What a call does depends on this table, and never on the code that a node is offered.

Invariants:
    * every object's class is in ``State.classes``
    * a switch converts nothing, and an object is read as if it had been converted. A runner does
      that before any call; for a class that runs in the node, the next command or audit does
    * a stored switch of level 1 converts all objects of the class, or changes nothing
"""

from typing import Any, NamedTuple

from quorate.late_imports import late_import
from quorate.objects.active import ActiveClass
from quorate.objects.declare import LATEST_BEHAVIOUR
from quorate.objects.wire import pack_call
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
        behaviour: see ``ActiveClass``.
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
    """The switch to an ``ObjectClass``. Leaving level 1 keeps code and version."""
    name = kind.name.encode()
    active = state.classes.get(name) or ActiveClass(name)
    version = max(active.version + bool(active.lineage), kind.version)
    layout = kind.layout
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
    if not run.version and why_not_retired(state, run.name):
        return
    converted = _convert_at_level_1(state, run, date_ms) if run.version and not run.lineage else {}
    if converted is None:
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


def why_not_retired(state: State, name: bytes) -> str:
    """Why a class cannot be retired; empty if it can."""
    paths = _instances_of(state, name)
    return f"{min(paths).decode()} still exists; delete it" if paths else ""


def _instances_of(state: State, name: bytes) -> dict[bytes, Any]:
    return {path: it.instance for path, it in state.objects.items() if it.instance.name == name}


def _convert_at_level_1(state: State, run: Switch, date_ms: int) -> dict[bytes, Any] | None:
    with late_import():
        from quorate.migration.level1.switches import convert_all, find_class  # noqa: PLC0415

    kind = find_class(state.host, run.name, run.version, run.fingerprint, run.conversion)
    return convert_all(kind, _instances_of(state, run.name), state.zxid, state.time_ms, date_ms)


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
            may_have_lapsed = instance.active.has_session_leases and znode.pzxid > znode.mzxid
            if znode.children or may_have_lapsed:
                host.timers.set(path, 0)
