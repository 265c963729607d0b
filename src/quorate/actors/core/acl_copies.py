"""Brings the copies of the ACL of ``/actors`` up to date, on all znodes below it.

A copy is recognised by the *mark* of its entries that may write, which are also the secret's. An
ACL with other writers was set on purpose, and stays.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from hashlib import blake2b
from typing import Any, Final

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


def writers(acl: Sequence[AclEntry]) -> list[AclEntry]:
    """The entries that may write."""
    return [each for each in acl if each.permissions & Permission.WRITE]


def mark_of(acl: Sequence[AclEntry]) -> bytes:
    """A short hash of who may write. Secrets store it."""
    names = sorted(f"{each.scheme}:{each.id}" for each in writers(acl))
    return blake2b("\n".join(names).encode(), digest_size=MARK_BYTES).digest()


def update_copies(store: Store, marks: Sequence[bytes]) -> Steps[Exception | None]:
    """Give ``store.acl`` to the znodes whose ACL has one of the marks; return the last refusal."""
    pending, refusal = [ROOT], None
    while pending:
        paths = pending[-_BATCH:]
        del pending[-_BATCH:]
        answers = yield from store.send_retrying(partial(_reads, store, requests.get_acl, paths))
        acls = {path: it for path, it in zip(paths, answers, strict=True) if isinstance(it, Acl)}
        answers += yield from store.send_retrying(partial(_updates, store, acls, marks))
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


def _updates(store: Store, acls: dict[str, Acl], marks: Sequence[bytes]) -> list[Request[Any]]:
    return [
        requests.set_acl(*store.at(path), store.acl, acl.stat.aversion)
        for path, acl in acls.items()
        if path not in (ROOT, SECRET)
        and list(acl.entries) != list(store.acl)
        and mark_of(acl.entries) in marks
    ]
