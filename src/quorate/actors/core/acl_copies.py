"""Brings the copies of the ACL of ``/actors`` up to date, on all znodes below it.

Only an exact copy of a *former* ACL, which this worker has seen, gets the new one. The secret
also has the *marks* of earlier writers. They say nothing of readers, and any caller can forge them,
so an ACL that only has such a mark loses permissions and gains none. Other ACLs stay.
"""

from collections.abc import Sequence
from functools import partial
from hashlib import blake2b
from typing import Any, Final, TypeAlias

from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import Store
from quorate.client.core.requests import Request
from quorate.client.errors import BadVersion, NoNode
from quorate.client.values import Acl, AclEntry
from quorate.protocol.actor_layout import ROOT, SECRET
from quorate.protocol.zookeeper import Permission

MARK_BYTES: Final = 8
_BATCH: Final = 100

Entries: TypeAlias = Sequence[AclEntry]


def writers(acl: Sequence[AclEntry]) -> list[AclEntry]:
    """The entries that may write."""
    return [each for each in acl if each.permissions & Permission.WRITE]


def mark_of(acl: Sequence[AclEntry]) -> bytes:
    """A short hash of who may write. Secrets store it."""
    names = sorted(f"{each.scheme}:{each.id}" for each in writers(acl))
    return blake2b("\n".join(names).encode(), digest_size=MARK_BYTES).digest()


def common(acl: Entries, limit: Entries) -> list[AclEntry]:
    """The permissions that both ACLs give."""
    found = [
        (other if each.scheme == "world" else each)._replace(permissions=both)
        for each in acl
        for other in limit
        if (both := each.permissions & other.permissions)
        and ("world" in (each.scheme, other.scheme) or each[1:] == other[1:])
    ]
    return list(dict.fromkeys(found))


def narrowed(acl: Entries, limit: Entries) -> Entries:
    """``acl``, with its writers cut down to those of ``limit``; unchanged if none would stay."""
    kept = common(writers(acl), writers(limit))
    return kept + [each for each in acl if each not in writers(acl)] if writers(kept) else acl


def update_copies(
    store: Store, formers: Sequence[Entries], marks: Sequence[bytes]
) -> Steps[Exception | None]:
    """Make the ACLs below ``/actors`` follow ``store.acl``; return the last refusal."""
    pending, refusal = [ROOT], None
    while pending:
        paths = pending[-_BATCH:]
        del pending[-_BATCH:]
        answers = yield from store.send_retrying(partial(_reads, store, requests.get_acl, paths))
        acls = {path: it for path, it in zip(paths, answers, strict=True) if isinstance(it, Acl)}
        answers += yield from store.send_retrying(partial(_updates, store, acls, formers, marks))
        for path in [path for path, acl in acls.items() if acl.stat.num_children]:
            answers += yield from store.send_retrying(
                partial(_reads, store, requests.children, [path])
            )
            if not isinstance(answers[-1], Exception):
                pending += [f"{path}/{name}" for name in answers.pop()]
        for answer in answers:
            if isinstance(answer, Exception) and not isinstance(answer, (NoNode, BadVersion)):
                refusal = answer
    return refusal


def _reads(store: Store, read: Any, paths: list[str]) -> list[Request[Any]]:
    return [read(*store.at(path)) for path in paths]


def _updates(
    store: Store, acls: dict[str, Acl], formers: Sequence[Entries], marks: Sequence[bytes]
) -> list[Request[Any]]:
    updates: list[Request[Any]] = []
    for path, acl in acls.items():
        new: Entries = acl.entries
        if set(new) in map(set, formers):
            new = store.acl
        elif mark_of(new) in marks:
            new = narrowed(new, store.acl)
        if path not in (ROOT, SECRET) and set(new) != set(acl.entries):
            updates.append(requests.set_acl(*store.at(path), new, acl.stat.aversion))
    return updates
