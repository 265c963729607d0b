"""The rights that an import lends itself, on a znode whose ACL would keep it from going on. Pure.

    the backup's entries | MARK | all permissions for the importer

The mark grants nothing. It lets a later run tell a loan from somebody's change, and end it.

Invariant: a loan lets nobody read but those whom the backup's ACL lets, and the importer's login.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from quorate.client import AclEntry, NoAuth, Permission
from quorate.tree.acl import is_named

Entries: TypeAlias = tuple[AclEntry, ...]

MARK: Final = AclEntry(Permission(0), "digest", "quorate-import:x")
_WORLD: Final = ("world", "anyone")


def lent(acl: Entries, needed: int, identities: Sequence[tuple[str, str]]) -> Entries:
    """This ACL, with a loan unless the importer is sure to have the ``needed`` permissions.

    ``whoami`` shows no hash, so a digest never makes it sure.

    Raises:
        NoAuth: it would need a loan on a secret, and has no login.
    """
    mine = dict(identities)
    for each in acl:
        if needed and is_named(each.scheme, each.id, tuple(identities)):
            needed &= ~int(each.permissions)
    if not needed or "super" in mine:
        return acl
    if mine.keys() & {"digest", "sasl", "x509"}:
        return (*acl, MARK, AclEntry(Permission.ALL, "auth", ""))
    if "ip" in mine and _WORLD in _readers(acl):
        return (*acl, MARK, AclEntry(Permission.ALL, "ip", mine["ip"]))
    raise NoAuth("its ACL would shut this client out; log in with --auth")


def is_same_acl(wanted: Entries, shown: Entries) -> bool:
    """Whether a znode has this ACL, apart from a loan, and as far as the cluster shows it."""
    shown = without_loan(shown)
    return shown == wanted or shown == tuple(map(_without_hash, wanted))


def without_loan(acl: Entries) -> Entries:
    """The entries before the mark."""
    return acl[: acl.index(MARK, 1)] if MARK in acl[1:] else acl


def hides_more(acl: Entries, other: Entries) -> bool:
    """Whether somebody may read under ``other`` and not under ``acl``."""
    return _WORLD not in _readers(acl) and not _readers(other) <= _readers(acl)


def _readers(acl: Entries) -> set[tuple[str, str]]:
    return {(each.scheme, each.id) for each in acl if each.permissions & Permission.READ}


def _without_hash(entry: AclEntry) -> AclEntry:
    hidden = entry._replace(id=entry.id.partition(":")[0] + ":x")
    return hidden if entry.scheme == "digest" else entry
