"""What the access policy leaves a client of the things that all clients of a group share.

A *team* is all sessions with the same grants. Of a bounded table it may take as much as it leaves
free, so half at most.
"""

from hashlib import sha256

from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.shards import SHARDS_MAX, Scope
from quorate.tree.access.acl import ADMIN, READ, Identities
from quorate.tree.access.cache_locks import folders_above
from quorate.tree.access.gate import Gate
from quorate.tree.groups.group import Group
from quorate.tree.groups.ledger import PREPARED_BYTES_MAX, PREPARED_MAX, size_of
from quorate.tree.paths import ROOT
from quorate.tree.sessions.sessions import Session


def scope_of(gate: Gate, session: Session) -> Scope | None:
    """The part of the shard map that a session may know; None unless the policy is enabled."""
    if gate.permits(session, ROOT, READ):
        return (ROOT,) if gate.policy.is_enabled else None
    tops = gate.rights_of(session).grants
    return tuple(sorted({path for top in tops for path in [top, *folders_above(top)]}))


def team_of(gate: Gate, session: Session) -> dict[bytes, int]:
    """The grants of a session that has some; empty if they do not confine it."""
    return {} if gate.permits(session, ROOT, ADMIN) else gate.rights_of(session).grants


def team_number(gate: Gate, session: Session) -> int:
    """Names the session's team, alike in all groups; 0 if no grants confine it."""
    if gate.permits(session, ROOT, ADMIN):
        return 0
    grants = gate.rights_of(session).grants
    rows = [encode_buffer(top) + INT.pack(grants[top]) for top in sorted(grants)]
    return 1 + int.from_bytes(sha256(b"".join(rows)).digest()[:7], "big")


def may_prepare(gate: Gate, group: Group, session: Session) -> bool:
    """Whether the session's team has room for another prepared transaction."""
    ledger = group.ledger
    room = PREPARED_MAX - len(ledger.prepared)
    room_bytes = PREPARED_BYTES_MAX - ledger.prepared_bytes
    is_roomy = len(ledger.prepared) < room and ledger.prepared_bytes < room_bytes
    if is_roomy or not (team := team_of(gate, session)):
        return True
    is_member: dict[Identities, bool] = {}
    for each in ledger.prepared.values():
        if each.identities not in is_member:
            asker = Session(session.session_id, session.password, 0, session.owner, each.identities)
            is_member[each.identities] = team_of(gate, asker) == team
        if is_member[each.identities]:
            room, room_bytes = room - 1, room_bytes - size_of(each)
    return room > 0 and room_bytes > 0


def may_shard(gate: Gate, group: Group, session: Session, path: bytes) -> bool:
    """Whether the session's team has room for this path in the shard map."""
    if not team_of(gate, session):
        return True
    tops = dict.fromkeys([*group.shards.placed, *group.shards.spread, *group.reshards])
    own = [top for top in tops if gate.permits(session, top, ADMIN)]
    return path in tops or len(own) < SHARDS_MAX - len(tops)
