"""Keeps room in the policy's quotas for prepared transactions, which can no longer be refused.

The room depends only on the ledger, so a replica that loads a snapshot finds the same. It is an
upper bound: nothing is credited for what a part replaces or deletes.
"""

from quorate.protocol.groups import TransactionId
from quorate.protocol.jute import Reader
from quorate.tree.groups.ledger import Prepared
from quorate.tree.limits.footprint import SEQUENCE_BYTES, entries_bytes, plain_bytes
from quorate.tree.limits.policy_quotas import Hold
from quorate.tree.multi import ALL_PARTS, Create, SetAcl, SetData, read_multi
from quorate.tree.state import State


def hold(state: State, txn: TransactionId, prepared: Prepared) -> None:
    """Keep room for one transaction, unless that has been done."""
    quotas = state.policy_quotas
    if quotas is None or txn in quotas.holds or prepared.is_hand_over or not prepared.exclusive:
        return
    holds: list[Hold] = []
    for part in read_multi(Reader(prepared.parts), ALL_PARTS, state.work):
        if isinstance(part, Create):
            size = plain_bytes(len(part.path) + SEQUENCE_BYTES, len(part.data or b""))
            holds.append(Hold(part.path, 1, size + entries_bytes(part.acl, prepared.identities)))
        elif isinstance(part, SetData):
            holds.append(Hold(part.path, 0, len(part.data or b"")))
        elif isinstance(part, SetAcl):
            holds.append(Hold(part.path, 0, entries_bytes(part.acl, prepared.identities)))
    quotas.hold(txn, holds)


def hold_all(state: State) -> None:
    """Call after a tree may have got its first quota."""
    if state.group is not None:
        for txn, prepared in state.group.ledger.prepared.items():
            hold(state, txn, prepared)


def release(state: State, txn: TransactionId) -> None:
    """Call when a transaction leaves the ledger."""
    if state.policy_quotas is not None:
        state.policy_quotas.release(txn)
