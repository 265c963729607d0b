"""Since when the actors' secrets in a subtree may be known to somebody who has lost access.

Callers of actors prove a secret to the workers, and need no node once they have read it. So the
workers ask whether somebody has left since it was written, and replace it (``actors/core/access``).

This is one node's knowledge, not replicated state. Where it lacks the history, as before a
snapshot, it assumes that somebody has left; that costs one needless replacement.

Invariant: no noted zxid is above the tree's, so a secret that is written later is not exposed.
"""

from typing import Final

from quorate.protocol.access import Exposure, Policy
from quorate.tree.access.acl import WRITE
from quorate.tree.access.rights import ACTORS_SECRET
from quorate.tree.paths import ROOT, parent_of

TOPS_MAX: Final = 10_000


class Exposures:
    """The zxid of the last loss of access to each subtree.

    Attributes:
        superusers: the identities that need no grant on this node.
        has_file: whether the node also has users in a file.
    """

    def __init__(self) -> None:
        self.superusers: list[tuple[str, str]] = []
        self.has_file = False
        self._zxids: dict[bytes, int] = {}
        self._file_zxids: dict[bytes, int] = {}
        self._knows_file = False

    def note(self, top: bytes, zxid: int) -> None:
        """Count the secrets below ``top`` as exposed, up to those written at ``zxid``."""
        _note(self._zxids, top, zxid)

    def note_finished(self, paths: list[bytes], zxid: int) -> None:
        """Note the writes of a prepared transaction, whose author may have left since."""
        for path in paths:
            if path.endswith(ACTORS_SECRET):
                self.note(path, zxid)

    def note_policy(self, old: Policy, new: Policy, zxid: int) -> None:
        """Note who loses access with a new policy."""
        if not old.version or (new.is_enabled and not old.is_enabled):
            self.note(ROOT, zxid)
        kept = dict.fromkeys(new.grants)
        for grant in old.grants:
            if old.is_enabled and grant.permissions & WRITE and grant not in kept:
                self.note(grant.path, zxid)
        for user, passwords in old.users.items():
            if any(each not in new.users.get(user, []) for each in passwords):
                for top in self._reach_of(old, user):
                    self.note(top, zxid)

    def note_file(self, policy: Policy, user: str, zxid: int) -> None:
        """Note that a password of this user has gone from the node's file."""
        for top in self._reach_of(policy, user):
            _note(self._file_zxids, top, zxid)

    def _reach_of(self, policy: Policy, user: str) -> list[bytes]:
        if not policy.is_enabled or ("sasl", user) in self.superusers:
            return [ROOT]
        # Where a login is required, a grant to an address or to everybody is lost with it.
        return [
            path
            for path, scheme, name, permissions in policy.grants
            if permissions & WRITE
            and (scheme in ("world", "ip") or (scheme == "sasl" and name == user))
        ]

    def of(self, policy: Policy, path: bytes, written_zxid: int, zxid: int) -> Exposure:
        """The verdict on the secret at ``path``; ``zxid`` is the tree's."""
        if not (policy.version or self.has_file):
            return Exposure.UNGUARDED
        if self.has_file and not self._knows_file:  # it may have changed while the node was down
            self._knows_file = True
            self.note(ROOT, zxid)
        if _last(self._file_zxids, path) >= written_zxid:
            return Exposure.BY_FILE
        return Exposure.EXPOSED if _last(self._zxids, path) >= written_zxid else Exposure.SAFE


def _note(zxids: dict[bytes, int], top: bytes, zxid: int) -> None:
    if top == ROOT or len(zxids) >= TOPS_MAX:
        zxids.clear()
        top = ROOT
    zxids[top] = zxid


def _last(zxids: dict[bytes, int], path: bytes) -> int:
    last = zxids.get(path, -1)
    while path != ROOT:
        path = parent_of(path)
        last = max(last, zxids.get(path, -1))
    return last
