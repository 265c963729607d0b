"""The owners of ephemeral znodes that move to another group (docs/internals/groups-protocol.md).

A session stays in its group. At the target an *adopted* session stands in for it, whose password is
a hash of the original's. It is *staged* while the shard is copied, and then ends like any silent
session, unless the client *claims* its znodes for its own session there.

A forced move *dismisses* the sessions that cannot follow it: at its seal they become adopted ones
in their own group. So their clients find them expired, and their znodes last one more timeout.

    owner   buffer hash | int timeout | strings identities

Invariants:
    * nobody can attach to an adopted session
    * it ends no earlier than one timeout after the hand-over, or at its claim
    * a claim takes only what its client knows to be here, since the znodes then end with the
      claimant's session
"""

from quorate.errors import RemoteProtocolError
from quorate.protocol.groups import Presence
from quorate.protocol.handshake import PASSWORD_BYTES
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.protocol.shards import GROUPS_MAX
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_DISMISSALS
from quorate.tree.access.acl import READ
from quorate.tree.access.dismissals import dismiss, key_of
from quorate.tree.broken_holds import is_broken
from quorate.tree.groups.group import Group
from quorate.tree.refused import Blocked, Refused
from quorate.tree.reply_cache import ReplyCache
from quorate.tree.sessions.sessions import ADOPTED, PLAIN, ROUTING, STAGED, Owner, Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import Znode
from quorate.tree.writes import end_session

# ---- for a move ----------------------------------------------------------------------------------


def routes(session: Session) -> bool:
    """Whether this session's client would follow its ephemerals to another group."""
    return session.standing != PLAIN


def dismiss_owners(state: State, group: Group) -> None:
    """At the seal of a forced move, take the sessions that cannot follow from their clients.

    The finish would be too late: the target's timeouts begin at the decide, whatever arrives here.
    """
    shard = group.moves.sealed
    if shard is None or shard.move.source != group.number or state.level < LEVEL_WITH_DISMISSALS:
        return
    if not group.moves.requests[shard.top].is_forced:
        return
    for session in state.sessions.values():
        if not routes(session) and any(shard.has(path) for path in session.ephemerals):
            group.moves.dismissed.append(dismiss(state, session, ADOPTED))
            group.released.append(session)
            group.adopted = None


def export_owner(session: Session) -> bytes:
    """What the target must know of the owner of an ephemeral znode."""
    key = session.password if session.standing >= STAGED else key_of(session.password)
    texts = [text.encode() for identity in session.identities for text in identity]
    return encode_buffer(key) + INT.pack(session.timeout_ms) + encode_strings(texts)


def import_owner(state: State, group: Group, txn: Transaction, move: int, owner: bytes) -> int:
    """The id of the staged session for this owner. A new one takes ``txn.zxid``, and raises it.

    Raises:
        RemoteProtocolError: malformed; nothing happened. ``read_owner`` tells in advance.
    """
    session = read_owner(owner)
    for known in _adopted(state, group, session.password):
        if known.standing == STAGED and known.owner.incarnation == move:
            state.touch_session(known)
            known.timeout_ms = max(known.timeout_ms, session.timeout_ms)
            return known.session_id
    session.session_id, session.owner = txn.zxid, Owner(0, move, 0)
    txn.zxid += 1
    state.sessions[session.session_id] = session
    state.touch_session(session)
    _index(state, group).setdefault(session.password, []).append(session.session_id)
    return session.session_id


def read_owner(owner: bytes) -> Session:
    """Decode what ``export_owner`` made; raises ``RemoteProtocolError`` if it is malformed."""
    reader = Reader(owner)
    key, timeout_ms = reader.string(), reader.int32()
    texts = [text.decode(errors="replace") for text in reader.strings()]
    if len(key) != PASSWORD_BYTES or timeout_ms <= 0:
        raise RemoteProtocolError("the owner of an ephemeral znode is malformed")
    identities = tuple(zip(texts[::2], texts[1::2], strict=False))
    session = Session(1, key, timeout_ms, Owner(0, 0, 0), identities)
    session.standing = STAGED
    return session


def release_owners(state: State, group: Group, move: int) -> None:
    """Start the timeouts of a move's staged sessions: at its hand-over, or when it is given up."""
    group.adopted = None  # which drops those that have expired
    state.replies = ReplyCache()  # it may have a Stat with the owner of an earlier stay here
    for session in state.sessions.values():
        if session.standing == STAGED and session.owner.incarnation == move:
            state.touch_session(session)
            session.standing = ADOPTED
            group.released.append(session)


def _index(state: State, group: Group) -> dict[bytes, list[int]]:
    index = group.adopted
    if index is None:
        index = group.adopted = {}
        for session in state.sessions.values():
            if session.standing >= STAGED:
                index.setdefault(session.password, []).append(session.session_id)
    return index


def _adopted(state: State, group: Group, key: bytes) -> list[Session]:
    ids = sorted(_index(state, group).get(key, []))
    return [state.sessions[each] for each in ids if each in state.sessions]


# ---- for clients ---------------------------------------------------------------------------------


def claim(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Note that the sender routes, take over what its other sessions had, and look at paths."""
    session = txn.session
    map_version, passwords, paths = reader.int64(), reader.strings(), reader.strings()
    if len(passwords) > GROUPS_MAX:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if passwords and map_version < group.shards.version:
        raise Refused(ErrorCode.CONFLICT)
    keys = [key_of(password) for password in dict.fromkeys(passwords)]
    formers = [
        former
        for key in keys
        for former in _adopted(state, group, key)
        if former.standing == ADOPTED and not group.parking.is_ending(former.session_id)
    ]
    for former in formers:
        group.admit_end(former)
        for path in former.ephemerals:
            if group.is_handed_over(path):  # its owner may be exported already
                raise Blocked(path)
    if session.standing == PLAIN:
        state.touch_session(session)
        session.standing = ROUTING
    for former in formers:
        _take_over(state, group, txn, former)
    found = bytes([_presence(state, group, session, path) for path in paths])
    if not passwords:
        return False, found
    return True, found + LONG.pack(max([group.lapsed.get(key, 0) for key in keys]))


def _take_over(state: State, group: Group, txn: Transaction, former: Session) -> None:
    for path in sorted(former.ephemerals):
        if group.owns(path):
            znode = state.find(path)
            assert isinstance(znode, Znode)
            state.touch(path, znode)
            znode.ephemeral_owner = txn.session.session_id
            former.disown(path)
            txn.session.own(path)
    end_session(state, txn.watches, txn.zxid, former)
    state.replies = ReplyCache()  # it does not compare owners


def _presence(state: State, group: Group, session: Session, path: bytes) -> int:
    if group.is_changing(path) or not group.owns(path):
        return Presence.UNSURE
    if path in session.ephemerals:
        return Presence.GONE if is_broken(state.znodes[path]) else Presence.OWN
    is_gone = state.gate.permits(session, path, READ) and path not in state.znodes
    return Presence.GONE if is_gone else Presence.UNSURE
