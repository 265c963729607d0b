"""What one reader of a feed gets: the changes that it may see, or the whole subtree.

A reader sees a znode if it could have found and read it: it needs READ on the znode and on its
ancestors up to the feed's path. A change is judged by the ACLs of its time. If the reader's rights
have changed since, it gets no further change from before that, but begins again.

A *load* needs no cut and no copy. It walks the tree while that changes, and each page also has the
newest change of each znode since the page before. A znode that did not change was walked; any other
ends as its last change. So the sum is exact as of the last page.
"""

from collections.abc import Iterator
from hashlib import blake2b
from typing import Final

from quorate.protocol.feeds import SCOPE_BYTES
from quorate.protocol.jute import LONG, encode_strings
from quorate.protocol.shards import is_within
from quorate.tree.access.acl import OPEN_ACL, READ, Acl, Identities
from quorate.tree.access.logins import without_notes
from quorate.tree.access.rights import rights_under
from quorate.tree.groups.listings import all_names
from quorate.tree.limits.work import NAME_WORK, REQUEST_WORK
from quorate.tree.paths import ROOT
from quorate.tree.state import State
from quorate.tree.store.znode import Stored, Znode, acl_of
from quorate.tree.watching.feed_ring import (
    Change,
    Guards,
    Ring,
    Shift,
    encode_entry,
    first_after,
    readers_in,
)

# What the ACLs that a reader has met depend on. It is the first byte of a scope, so that a cursor
# stays valid for a program that comes back from another address, unless an ACL names addresses.
_NOTHING: Final = 0
_LOGINS: Final = 1
_ADDRESS: Final = 2

_PASSED_BYTES: Final = 16
"""What a change outside the feed counts towards a page, so that passing over many is bounded."""
_HIDDEN_BYTES: Final = 100
"""The same for a znode that a load leaves out."""


class Sight:
    """What these identities see at and below ``top``.

    Attributes:
        basis: which of the identities that has depended on so far.
        verdicts: a cache by encoded ACL, which is emptied after each page.
    """

    def __init__(self, state: State, top: bytes, identities: Identities, basis: int) -> None:
        self.top = top
        self.identities = identities
        self.basis = basis
        self._state = state
        self._prefix = top if top == ROOT else top + b"/"
        self.verdicts: dict[bytes, bool] = {}
        self._scope = b""

    def scope(self) -> bytes:
        """For cursors. The key is secret, or a cursor would help to guess a password."""
        if not self._scope:
            fields = [LONG.pack(self._state.floor), bytes([self.basis]), self.top]
            for scheme, name in sorted(without_notes(self.identities)):
                if self.basis >= (_ADDRESS if scheme == "ip" else _LOGINS):
                    fields += [scheme.encode(), name.encode()]
            key, size = self._state.feed_key, SCOPE_BYTES - 1
            digest = blake2b(encode_strings(fields), key=key, digest_size=size).digest()
            self._scope = bytes([self.basis]) + digest
        return self._scope

    def may_read(self, acl: Acl) -> bool:
        """Whether this ACL gives READ."""
        if acl is OPEN_ACL:
            return True
        verdict = self.verdicts.get(acl.wire)
        if verdict is None:
            schemes = [scheme for scheme, _ in readers_in(acl)]
            self._state.work.left -= len(acl.entries) * NAME_WORK
            basis = _NOTHING if "world" in schemes else _ADDRESS if "ip" in schemes else _LOGINS
            if basis > self.basis:
                self.basis, self._scope = basis, b""
            verdict = self.verdicts[acl.wire] = acl.permits(READ, self.identities)
        return verdict

    def may_read_top(self) -> bool:
        """Whether the ACL at ``top`` gives READ, if there is one."""
        znode = self._state.znodes.get(self.top)
        return znode is None or self.may_read(acl_of(znode, self._state.acls))

    def passes(self, guards: Guards) -> bool:
        """Whether all these ACLs give READ, apart from those above ``top``."""
        self._state.work.left -= len(guards) * NAME_WORK
        if self._state.work.left <= 0:
            self._state.work.pulse()
        return all(size < len(self.top) or self.may_read(acl) for size, acl in guards)

    def is_shifted_by(self, shift: Shift) -> bool:
        """Whether it saw other znodes before this change than after it."""
        if shift.old_policy is not None:
            self._state.work.left -= shift.size_bytes
            return not rights_under(shift.old_policy, self.identities).permits(self.top, READ)
        if shift.old_shards is not None:
            assert self._state.group is not None
            self._state.work.left -= shift.size_bytes
            return shift.old_shards.groups_within(self.top) != [self._state.group.number]
        is_inside = is_within(shift.path, self.top)
        return is_inside and self.passes(shift.old_guards) != self.passes(shift.guards)

    def can_continue(self, ring: Ring, zxid: int) -> bool:
        """Whether the ring has all changes after this zxid, and the reader's rights have held."""
        if zxid < ring.floor:
            return False
        for shift in ring.shifts[first_after(ring.shifts, zxid) :]:
            assert isinstance(shift, Shift)
            self._state.work.left -= NAME_WORK
            self._state.work.pulse()
            if self.is_shifted_by(shift):
                return False
        return True

    def select(
        self, changes: list[Change], zxid: int, page_bytes: int, bytes_max: int
    ) -> tuple[bytes, int] | None:
        """The entries of about a page of transactions after ``zxid``, and the zxid they reach.

        Returns None if the reader must begin again, or if they exceed ``bytes_max``.
        """
        seen: list[Change] = []
        reached, work = self._state.zxid, self._state.work
        work_end = work.left - 8 * page_bytes
        for position in range(first_after(changes, zxid), len(changes)):
            change = changes[position]
            if change.zxid > reached:
                break
            if change.zxid != zxid and (page_bytes <= 0 or work.left < work_end):
                reached = zxid
                break
            zxid = change.zxid
            page_bytes -= _PASSED_BYTES
            if self._sees(change):
                seen.append(change)
                page_bytes -= len(change.head) + len(change.data)
        return _page_of(seen, reached, bytes_max)

    def select_newest(
        self, changes: list[Change], zxid: int, bytes_max: int
    ) -> tuple[bytes, int] | None:
        """As ``select``, for a load. It must not fall behind, or it might never end."""
        newest: dict[bytes, Change] = {}
        for change in changes[first_after(changes, zxid) :]:
            if self._sees(change):
                if not change.head:
                    return None
                newest[change.path] = change
        return _page_of(list(newest.values()), self._state.zxid, bytes_max)

    def _sees(self, change: Change) -> bool:
        self._state.work.left -= NAME_WORK
        is_inside = change.path.startswith(self._prefix) or change.path == self.top
        return is_inside and (not change.guards or self.passes(change.guards))


def _page_of(changes: list[Change], zxid: int, bytes_max: int) -> tuple[bytes, int] | None:
    """Nothing is copied for a page that cannot be sent, since many readers may ask for it."""
    pieces: list[bytes] = []
    for change in changes:
        bytes_max -= len(change.head) + len(change.data)
        if bytes_max < 0 or not change.head:
            return None
        pieces.append(change.head)
        pieces.append(change.data)
    return b"".join(pieces), zxid


class Load:
    """A walk of one subtree, parents first. It holds no data, only its place."""

    def __init__(self, state: State, ring: Ring, top: bytes) -> None:
        self._state = state
        self._ring = ring
        self._next = top  # empty unless a znode is due before the rest of ``_parents``
        self._parents: list[tuple[bytes, Iterator[bytes]]] = []

    @property
    def is_walked(self) -> bool:
        """Whether no znode remains."""
        return not (self._next or self._parents)

    def walk(self, sight: Sight, page_bytes: int, used_bytes: int, bytes_max: int) -> bytes:
        """The entries of about a page of further znodes, for a reply that is partly used."""
        state = self._state
        self._leave_hidden_parents(sight)
        entries: list[bytes] = []
        while page_bytes > 0 and (path := self._take_path()):
            state.work.left -= REQUEST_WORK
            state.work.pulse()
            znode = self._visible(sight, path)
            if znode is None:
                page_bytes -= _HIDDEN_BYTES
                continue
            entry = b"".join(encode_entry(state.zxid, path, znode))
            if used_bytes and used_bytes + len(entry) > bytes_max:
                self._next = path
                break
            entries.append(entry)
            page_bytes -= len(entry)
            used_bytes += len(entry)
            if isinstance(znode, Znode) and znode.children:
                self._parents.append((path, all_names(state.znodes, znode)))
        return b"".join(entries)

    def _take_path(self) -> bytes:
        path, self._next = self._next, b""
        while self._parents and not path:
            parent, names = self._parents[-1]
            if name := next(names, b""):
                path = b"%b/%b" % (parent.rstrip(b"/"), name)
            else:
                self._parents.pop()
        return path

    def _leave_hidden_parents(self, sight: Sight) -> None:
        """Since the last page, a parent may have been replaced by one that is not readable."""
        for depth, (parent, _names) in enumerate(self._parents):
            if self._visible(sight, parent) is None:
                del self._parents[depth:]
                self._next = b""
                return

    def _visible(self, sight: Sight, path: bytes) -> Stored | None:
        znode = self._state.znodes.get(path)
        if znode is None or self._ring.leaves_out(path):
            return None
        return znode if sight.may_read(acl_of(znode, self._state.acls)) else None
