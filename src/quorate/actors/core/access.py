"""Who may call a worker's actors: the ACL of ``/actors``, and the secret."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import ACL_MS, Store
from quorate.client.core.participant import value_of
from quorate.client.errors import NodeExists
from quorate.client.values import AclEntry
from quorate.errors import UsageError
from quorate.protocol.actor_layout import ROOT, SECRET
from quorate.protocol.zookeeper import Permission

SECRET_BYTES: Final = 32


class Access:
    """Keeps a worker's copies of the ACL and the secret current. ``given`` is its ``acl=``."""

    def __init__(self, store: Store, given: Sequence[AclEntry] | None) -> None:
        self.secret = b""
        self._store, self._given = store, given

    def prepare(self) -> Steps[None]:
        """Create ``/actors`` and the secret unless they exist.

        Raises:
            UsageError: they are open to more clients than they should be.
        """
        store = self._store
        yield from self._read_acl()
        yield from self.read_secret()
        (acl,) = yield from store.read(requests.get_acl, SECRET)
        if acl and _is_open(acl.entries, Permission.READ) > _is_open(store.acl):
            raise UsageError(
                f"everybody may read {SECRET}, and so call every command, although {ROOT} is "
                f"protected; delete {SECRET}, and the workers make a new one"
            )

    def _read_acl(self) -> Steps[None]:
        store, given = self._store, self._given
        yield from store.prepare_root(given)
        if given is not None and _is_open(store.acl) > _is_open(given):
            raise UsageError(
                f"{ROOT} exists and everybody may write it, so acl= would protect nothing; "
                f"set the ACL of {ROOT} and of all below it, or delete it"
            )

    def follow_acl(self) -> Steps[None]:
        """Poll the ACL of ``/actors`` for ever, because a change of an ACL fires no watch."""
        while True:
            yield self._store.sleep(ACL_MS)
            yield from self._read_acl()

    def read_secret(self) -> Steps[bool]:
        """Read the secret, creating it if it is missing; return whether it has changed."""
        store = self._store
        while (secret := (yield from store.read_latest(SECRET))) is None:
            yield from self._read_acl()
            # Whoever can read the secret can call commands, so only writers may read it.
            acl = [each for each in store.acl if each.permissions & Permission.WRITE]
            part = requests.create_part(store.at(SECRET)[0], store.host.unique(SECRET_BYTES), acl)
            (answer,) = yield from store.send_retrying(
                lambda: [requests.create(part, *store.at(SECRET))]  # noqa: B023 - used at once
            )
            if not isinstance(answer, NodeExists):
                value_of(answer)
        if len(secret) < SECRET_BYTES:
            error = UsageError(f"{SECRET} has fewer than {SECRET_BYTES} bytes; delete it")
            if not self.secret:
                raise error
            store.host.report(str(error))
            return False
        old, self.secret = self.secret, secret
        return secret != old


def _is_open(acl: Sequence[AclEntry], permission: Permission = Permission.WRITE) -> bool:
    return any(scheme == "world" and granted & permission for granted, scheme, _ in acl)
