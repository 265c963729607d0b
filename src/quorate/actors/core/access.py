"""Who may call a worker's actors: whoever can read the secret. It is replaced when one has left.

That is so when a node says it (``tree/exposures.py``), or when the ACL of ``/actors`` has changed.
For the latter, the secret's random bytes are followed by the version of that ACL, unless it is 0,
and by the marks of earlier ACLs of which there may still be copies (``acl_copies.py``). So a worker
also sees the changes from before its start, and completes what another has begun.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from quorate.actors.core.acl_copies import MARK_BYTES, mark_of, update_copies, writers
from quorate.client.core import requests
from quorate.client.core.access import inquiry
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import ACL_MS, Store
from quorate.client.core.participant import value_of
from quorate.client.core.requests import Request
from quorate.client.errors import BadVersion, NoAuth, NodeExists, NoNode
from quorate.client.values import AclEntry
from quorate.errors import UsageError
from quorate.protocol.access import Exposure, Question
from quorate.protocol.actor_layout import ROOT, SECRET
from quorate.protocol.jute import INT
from quorate.protocol.zookeeper import Permission

SECRET_BYTES: Final = 32
EXPOSURE_MS: Final = 500
UNGUARDED_MS: Final = 2_500
"""How often a worker asks whether the secret is exposed: with users or a policy, and without."""
REPEATS_MS: Final = (3_000, 30_000, 300_000)
"""A user who has left one node's file can read the next secret on a node whose file lags. So it is
replaced again after each of these spans.
"""
_MARKS_AT: Final = SECRET_BYTES + INT.size
_MARKS_MAX: Final = 64


class Access:
    """Keeps a worker's copies of the ACL and the secret current. ``given`` is its ``acl=``."""

    def __init__(self, store: Store, given: Sequence[AclEntry] | None) -> None:
        self.secret = b""
        self._store, self._given = store, given
        self._pause_ms, self._reported = UNGUARDED_MS, ""
        self._repeats_ms: list[int] = []

    def prepare(self) -> Steps[None]:
        """Create ``/actors`` and the secret unless they exist, and replace an outdated secret.

        Raises:
            UsageError: they are open to more clients than they should be.
        """
        store = self._store
        yield from self._read_acl()
        yield from self.read_secret()
        yield from self._check_acl()
        yield from self._check_exposure()
        yield from self.read_secret()
        (acl,) = yield from store.read(requests.get_acl, SECRET)
        if acl and _is_open(acl.entries, Permission.READ) > _is_open(store.acl):
            raise UsageError(
                f"by its ACL, everybody may read {SECRET}, and so call every command, although "
                f"that of {ROOT} is narrower; delete {SECRET}, and the workers make a new one"
            )

    def _read_acl(self) -> Steps[None]:
        store, given = self._store, self._given
        yield from store.prepare_root(given)
        if given is not None and _is_open(store.acl) > _is_open(given):
            raise UsageError(
                f"{ROOT} exists with an open ACL, so acl= would protect nothing; set the ACL of "
                f"{ROOT}, or leave acl= out if the grants of an access policy protect it"
            )

    def read_secret(self) -> Steps[bool]:
        """Read the secret, creating it if it is missing; return whether it has changed."""
        store = self._store
        while (secret := (yield from store.read_latest(SECRET))) is None:
            yield from self._read_acl()
            (answer,) = yield from store.send_retrying(
                lambda: [self._creation(_marks_in(self.secret))]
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

    def _new_secret(self, marks: list[bytes]) -> bytes:
        version = self._store.acl_version
        rest = INT.pack(version) + b"".join(marks[-_MARKS_MAX:]) if version else b""
        return self._store.host.unique(SECRET_BYTES) + rest

    def _creation(self, marks: list[bytes]) -> Request[Any]:
        # Whoever can read the secret can call commands, so only writers may read it.
        at, acl = self._store.at(SECRET), writers(self._store.acl)
        return requests.create(requests.create_part(at[0], self._new_secret(marks), acl), *at)

    def _is_done(self, what: str, answer: object) -> bool:
        """Whether a write has succeeded. Reports a refusal once, unless a worker was faster."""
        if not isinstance(answer, Exception):
            return True
        if not isinstance(answer, (BadVersion, NoNode)) and what != self._reported:
            self._reported = what
            self._store.host.report(
                f"this worker cannot {what}, so a client that has lost its access may keep it; "
                f"a worker needs all permissions at {ROOT} and below: {answer}"
            )
        return False

    # ---- users and grants ----------------------------------------------------------------------

    def follow_exposure(self) -> Steps[None]:
        """Ask for ever whether somebody has left. Raises NoAuth if this worker has."""
        while True:
            yield self._store.sleep(self._pause_ms)
            yield from self._check_exposure()

    def _check_exposure(self) -> Steps[None]:
        store, path = self._store, self._store.at(SECRET)[0]
        if not store.host.has_extensions():
            return
        (answer,) = yield from store.send_retrying(
            lambda: [inquiry(Question.EXPOSURE, lambda it: (it.int32(), it.int64()), path)]
        )
        if isinstance(answer, NoAuth):
            raise NoAuth(f"no grant lets it write {store.host.root}{ROOT}", ROOT)
        if isinstance(answer, Exception):  # an earlier release, or the secret is being made
            return
        (exposure, zxid), now_ms = answer, store.host.now_ms()
        self._pause_ms = UNGUARDED_MS if exposure == Exposure.UNGUARDED else EXPOSURE_MS
        if exposure < Exposure.EXPOSED and all(now_ms < each for each in self._repeats_ms):
            return
        self._repeats_ms = [each for each in self._repeats_ms if now_ms < each]
        znode = yield from store.latest(SECRET)
        if znode is not None and znode.stat.mzxid == zxid:
            secret = store.host.unique(SECRET_BYTES) + znode.data[SECRET_BYTES:]
            answer = yield from store.replace(SECRET, secret, znode.stat.version)
            if self._is_done(f"replace {SECRET}", answer) and exposure == Exposure.BY_FILE:
                self._repeats_ms = [now_ms + each for each in REPEATS_MS]

    # ---- the ACL -------------------------------------------------------------------------------

    def follow_acl(self) -> Steps[None]:
        """Poll the ACL of ``/actors`` for ever, because a change of an ACL fires no watch."""
        while True:
            yield self._store.sleep(ACL_MS)
            yield from self._check_acl()

    def _is_outdated(self, secret: bytes) -> bool:
        version = self._store.acl_version
        return version != 0 and secret[SECRET_BYTES:_MARKS_AT] != INT.pack(version)

    def _check_acl(self) -> Steps[None]:
        store = self._store
        yield from self._read_acl()
        if not self._is_outdated(self.secret):
            return
        znode = yield from store.latest(SECRET)
        yield from self._read_acl()  # now it is no older than the secret
        (acl,) = yield from store.read(requests.get_acl, SECRET)
        if znode is None or acl is None or not self._is_outdated(znode.data):
            return
        marks, mark, version = _marks_in(znode.data), mark_of(acl.entries), znode.stat.version
        if acl.stat.aversion == 0 or mark == mark_of(store.acl):
            # It is created anew, so that a version of its ACL above 0 is always an operator's.
            (answer,) = yield from store.send_retrying(
                lambda: [
                    requests.Multi(
                        [store.deletion(SECRET, version), self._creation([*marks, mark])]
                    )
                ]
            )
        else:
            answer = yield from store.replace(SECRET, self._new_secret(marks), version)
            store.host.report(
                f"the ACL of {ROOT} has changed, but that of {SECRET} was set by hand, so the "
                f"workers leave all ACLs below {ROOT} as they are; change them with chacl -r"
            )
        self._is_done(f"replace {SECRET}", answer)

    def follow_copies(self) -> Steps[None]:
        """Update the copies of the ACLs that the secret names, then drop their marks; for ever."""
        store = self._store
        while True:
            if marks := _marks_in(self.secret):
                rest = self.secret[SECRET_BYTES:]
                yield from self._read_acl()
                yield from update_copies(store, marks)
                yield store.sleep(3 * ACL_MS)  # until no worker or sender makes old copies
                self._is_done("update an ACL", (yield from update_copies(store, marks)))
                znode = yield from store.latest(SECRET)
                if znode is not None and znode.data[SECRET_BYTES:] == rest:
                    secret = store.host.unique(SECRET_BYTES) + rest[: INT.size]
                    yield from store.replace(SECRET, secret, znode.stat.version)
            yield store.sleep(ACL_MS // 2)


def _marks_in(secret: bytes) -> list[bytes]:
    return [secret[at : at + MARK_BYTES] for at in range(_MARKS_AT, len(secret), MARK_BYTES)]


def _is_open(acl: Sequence[AclEntry], permission: Permission = Permission.WRITE) -> bool:
    return any(scheme == "world" and granted & permission for granted, scheme, _ in acl)
