"""Finds, among the writes of a session that are not applied yet, those that need users' code.

This is a forecast on the leader's present state. The tree checks each request again when it applies
it, so a wrong forecast costs time only.

Invariant: no code runs for a request that the session has no permission for.
"""

from collections.abc import Iterator
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.objects.active import ActiveClass
from quorate.objects.wire import FORGET, IMPORT, WITHDRAW
from quorate.objects.work import command_key, set_key
from quorate.protocol.integers import header_at, int32_at
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from quorate.tree.access.acl import CREATE, WRITE
from quorate.tree.multi import Delete, SetData, read_multi
from quorate.tree.objects.calls import parse_call
from quorate.tree.paths import is_valid_path, parent_of
from quorate.tree.refused import Refused
from quorate.tree.sessions.once import serials_of
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State

_BODY_AT: Final = 12
_ONCE_BYTES: Final = 20
_CALL: Final = int(OpCode.CALL)
_CALL_BYTES: Final = _CALL.to_bytes(4)
_SET_DATA: Final = int(OpCode.SET_DATA)
_MULTI: Final = int(OpCode.MULTI)


class Need:
    """A command, or a setData of an object.

    Attributes:
        data: what the command asks, or the data to set.
        has_more: the same request sets another object.
    """

    def __init__(
        self, key: int, path: bytes, active: ActiveClass, data: bytes, *, is_set: bool
    ) -> None:
        self.key, self.path, self.active, self.data = key, path, active, data
        self.is_set = self.has_more = is_set


def needs_of(state: State, session: Session, runs: list[bytes]) -> Iterator[Need]:
    """In the order of the requests, up to a command that the tree will refuse or put off."""
    allowed: dict[bytes, ActiveClass] = {}
    for run in runs:
        stop = 0
        while len(run) - stop >= _BODY_AT:
            at, (length, _, opcode) = stop, header_at(run, stop)
            stop, body_at = at + 4 + length, at + _BODY_AT
            if length < 8 or stop > len(run):
                return
            if serial := serials_of(run, at)[0]:
                opcode, body_at = int32_at(run, body_at + _ONCE_BYTES - 4), body_at + _ONCE_BYTES
                if is_answered(session, serial):
                    continue
            try:
                if opcode == _CALL:
                    if (need := _command(state, session, allowed, run, body_at, stop)) is not None:
                        yield need
                elif opcode in (_SET_DATA, _MULTI):
                    yield from _sets(state, session, opcode, Reader(run, body_at, stop))
            except Refused, RemoteProtocolError:
                return


def may_have_commands(state: State, frames: bytes) -> bool:
    """A quick look for commands of users' classes, which may err towards yes."""
    if _CALL_BYTES not in frames:
        return False
    classes = state.classes.values()
    return any(it.kind is not None and state.has_runner(it) and it.name in frames for it in classes)


def is_answered(session: Session, serial: int) -> bool:
    """Whether a write with this serial is a repetition."""
    results = session.results
    return results is not None and (
        serial < results.first_unanswered or serial in results.by_serial
    )


def _command(
    state: State,
    session: Session,
    allowed: dict[bytes, ActiveClass],
    run: bytes,
    at: int,
    stop: int,
) -> Need | None:
    path, token, name, _, asked = parse_call(run, at, stop)
    active = state.classes.get(name)
    if active is None or asked in (WITHDRAW, FORGET):
        return None
    if allowed.get(path) is not active:
        if not state.has_runner(active):
            return None
        if not may_call(state, session, path, name):
            raise RemoteProtocolError("refused")
        allowed[path] = active
    if asked.startswith(IMPORT):  # for a runner, it is a setData
        need = Need(set_key(path, active, asked), path, active, asked, is_set=True)
        need.has_more = False
        return need
    key = command_key(session.session_id, token, path, asked)
    return Need(key, path, active, asked, is_set=False)


def may_call(state: State, session: Session, path: bytes, name: bytes) -> bool:
    """Whether the tree would run a command of this class at this path."""
    if path in state.frozen or (state.group is not None and not state.group.owns(path)):
        return False
    znode = state.objects.get(path)
    if state.is_gated and not state.gate.permits(
        session, parent_of(path) if znode is None else path, WRITE
    ):
        return False
    if znode is not None:
        return bool(znode.instance.name == name) and znode.acl.permits(WRITE, session.identities)
    parent = state.znodes.shown(parent_of(path)) if is_valid_path(path) else None
    is_free = parent is not None and path not in state.znodes
    return is_free and parent is not None and parent.acl.permits(CREATE, session.identities)


def _sets_before_deletes(state: State, reader: Reader) -> list[SetData]:
    """A runner stops at a bad set, so it must not get one whose object is gone by then."""
    sets: list[SetData] = []
    deleted: set[bytes] = set()
    for part in read_multi(reader, work=state.work):
        if isinstance(part, Delete):
            deleted.add(part.path)
        elif isinstance(part, SetData) and part.path not in deleted:
            sets.append(part)
    return sets


def _sets(state: State, session: Session, opcode: int, reader: Reader) -> list[Need]:
    if opcode == _SET_DATA:
        parts = [SetData(reader.string(), reader.buffer(), 0)]
    else:
        parts = _sets_before_deletes(state, reader)
    needs: list[Need] = []
    for part in parts:
        path, data = part.path, part.data
        znode = state.objects.get(path)
        if znode is not None and znode.acl.permits(WRITE, session.identities):
            active: ActiveClass = znode.instance.active
            if state.has_runner(active) and state.gate.permits(session, path, WRITE):
                key = set_key(path, active, data or b"")
                needs.append(Need(key, path, active, data or b"", is_set=True))
    if needs:
        needs[-1].has_more = False
    return needs
