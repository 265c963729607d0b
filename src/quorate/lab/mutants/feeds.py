"""Mutants of feeds: the edges of the ring, what a reader may see, loads, and the client's part."""

from typing import Any, Final

from quorate.client.core.feed import FeedCore
from quorate.client.feed import Feed
from quorate.lab.mutants.mutant import Group, overriding
from quorate.protocol import feeds as wire
from quorate.tree import tree
from quorate.tree.watching import feed_pages, watch_events
from quorate.tree.watching.feed_pages import Load, Sight
from quorate.tree.watching.feed_ring import Change, Ring
from quorate.tree.watching.feeds import Feeds, _Reader
from quorate.tree.watching.watch_events import DeferredWatches, EventSink

GROUP = Group("feeds", workload="feeds", faults=("none",))
IN_GROUPS = Group("feeds in groups", workload="feeds-in-groups", faults=("none",))

_SOURCE: Final = "documentation: feeds"


# ---- the edges of a cursor ---------------------------------------------------------------------


@GROUP.mutant(Sight, "can_continue", _SOURCE)
def feed_continues_below_the_floor(original: Any, self: Sight, ring: Ring, zxid: int) -> Any:
    """A cursor just below the ring's floor gets a reset, since its next change may be gone."""
    return original(self, ring, zxid + (zxid == ring.floor - 1))


@GROUP.mutant(Sight, "can_continue", _SOURCE)
def feed_resets_at_the_floor(original: Any, self: Sight, ring: Ring, zxid: int) -> Any:
    """A cursor at the ring's floor continues."""
    return zxid != ring.floor and original(self, ring, zxid)


@GROUP.mutant(Feeds, "_next_page", _SOURCE)
def feed_only_resets(original: Any, self: Feeds, ring: Ring, reader: _Reader, **named: Any) -> Any:
    """A ring keeps changes for the readers that come back."""
    ring.clear(self._state.zxid)
    return original(self, ring, reader, **named)


@GROUP.mutant(_Reader, "page", _SOURCE)
def feed_goes_back_with_its_node(original: Any, self: _Reader, flags: int, entries: bytes) -> Any:
    """A node that has not applied a cursor's zxid makes the reader wait."""
    self.zxid = min(self.zxid, self.sight._state.zxid)
    return original(self, flags & ~wire.BEHIND, entries)


@GROUP.mutant(feed_pages, "first_after", _SOURCE)
def feed_repeats_its_cursor(original: Any, changes: list[Change], zxid: int) -> Any:
    """A page begins after the transaction of its cursor."""
    return original(changes, zxid - any(type(each) is Change for each in changes))


@GROUP.mutant(Sight, "select", _SOURCE)
def feed_skips_after_a_full_page(original: Any, self: Sight, *given: Any) -> Any:
    """The cursor of a full page is that of its last transaction."""
    page = original(self, *given)
    return page and (page[0], min(page[1] + 1, self._state.zxid))


@GROUP.mutant(Ring, "_evict", _SOURCE)
def feed_gives_half_a_transaction(original: Any, self: Ring, size_bytes: int) -> None:
    """The floor covers a transaction as soon as any of its changes is evicted."""
    original(self, size_bytes)
    if self.changes:
        self.floor = self.changes[0].zxid - 1


@GROUP.mutant(tree, "renew_ring", _SOURCE, faults=("crash", "blackout"))
def feed_continues_before_a_snapshot(original: Any, state: Any, watches: EventSink) -> None:
    """A node that loads a snapshot has no change from before it."""
    with overriding(state, "zxid", 0):
        original(state, watches)


@GROUP.mutant(Sight, "scope", _SOURCE, faults=("disaster",))
def feed_continues_after_a_restore(original: Any, self: Sight) -> Any:
    """A cursor from before a restore gets a reset."""
    with overriding(self._state, "floor", 0):
        return original(self)


@IN_GROUPS.mutant(Ring, "note_shards", _SOURCE)
def feed_ignores_moves(*_: Any) -> None:
    """A feed begins again if a part of its subtree has been in another group."""


@IN_GROUPS.mutant(Sight, "is_shifted_by", _SOURCE)
def feed_continues_after_a_move_back(original: Any, self: Sight, shift: Any) -> Any:
    """A cursor from before a move gets a reset, also when the subtree has returned."""
    return shift.old_shards is None and original(self, shift)


# ---- transactions ------------------------------------------------------------------------------


@GROUP.mutant(DeferredWatches, "record", _SOURCE)
def feed_shows_a_refused_multi(original: Any, self: Any, ring: Ring, kind: int, it: Change) -> None:
    """The changes of a multi enter the ring only once all its parts have succeeded."""
    original(self, ring, kind, it)
    if kind == watch_events.DATA_CHANGED:
        ring.add(it)


@GROUP.mutant(watch_events, "net_changes", _SOURCE)
def feed_shows_the_parts_of_a_multi(events: list[tuple[int, Change]]) -> list[Change]:
    """A batch lacks a znode that its transaction has created and deleted."""
    return [change for _, change in events]


@GROUP.mutant(watch_events, "net_changes", _SOURCE)
def feed_keeps_a_replaced_znode(original: Any, events: Any) -> list[Change]:
    """A znode that a multi replaces is deleted for those who may not read the new one."""
    return list({change.path: change for change in original(events)}.values())


# ---- rights ------------------------------------------------------------------------------------


@GROUP.mutant(Ring, "_guards_of", _SOURCE)
def feed_ignores_the_acls_above(_self: Ring, path: bytes, acl: Any) -> Any:
    """A change needs READ on the znode's ancestors too."""
    return ((len(path), acl),)


@GROUP.mutant(EventSink, "report_acl", _SOURCE)
def feed_misses_a_new_acl(*_: Any) -> None:
    """A new ACL is a change, although it fires no watch."""


@GROUP.mutant(Sight, "is_shifted_by", _SOURCE)
def feed_continues_under_a_new_acl(original: Any, self: Sight, shift: Any) -> Any:
    """An ACL that hides or reveals znodes resets the feed."""
    return not shift.path and original(self, shift)


@GROUP.mutant(Ring, "note_policy", _SOURCE)
def feed_outlives_its_grant(*_: Any) -> None:
    """A reader gets no change from a time at which it had no grant."""


@GROUP.mutant(Sight, "scope", _SOURCE)
def feed_continues_for_another_login(original: Any, self: Sight) -> Any:
    """A cursor is valid only with the logins on which its mirror depends."""
    with overriding(self, "identities", ()):
        return original(self)


@GROUP.mutant(Feeds, "_require_access", _SOURCE)
def feed_needs_no_grant(*_: Any) -> None:
    """A node refuses a reader that has no grant for the feed's path."""


@GROUP.mutant(Feeds, "note_login", _SOURCE)
def feed_ignores_a_later_login(*_: Any) -> None:
    """A login that reveals znodes resets a feed, also if nothing changes."""


# ---- loads -------------------------------------------------------------------------------------


@GROUP.mutant(Sight, "select_newest", _SOURCE)
def feed_loads_without_changes(original: Any, self: Sight, _changes: Any, *rest: int) -> Any:
    """Each page of a load also has the changes since the one before."""
    return original(self, [], *rest)


@GROUP.mutant(Load, "_leave_hidden_parents", _SOURCE)
def feed_walks_below_a_hidden_parent(*_: Any) -> None:
    """A walk leaves a parent that has been replaced by one that the reader may not read."""


@GROUP.mutant(FeedCore, "_merge", _SOURCE)
def feed_loads_deleted_znodes(self: FeedCore, batch: Any) -> None:
    """A znode that is deleted during a load is not in the reset."""
    self._loaded |= {path: znode for path, znode in batch.znodes.items() if znode}


# ---- the client --------------------------------------------------------------------------------


@GROUP.mutant(Feed, "cursor", _SOURCE)
def feed_cursor_passes_unread_batches(self: Feed) -> str | None:
    """A feed's cursor covers only the batches that its reader has taken."""
    return self._core.cursor


@GROUP.mutant(FeedCore, "on_answer", _SOURCE)
def feed_takes_a_push_after_a_timeout(original: Any, self: FeedCore, answer: object) -> None:
    """Pushed pages count only if the answer that they continue has arrived."""
    original(self, answer)
    self._is_live |= isinstance(answer, Exception)


@GROUP.mutant(FeedCore, "interrupt", _SOURCE)
def feed_waits_on_a_lost_connection(_self: FeedCore) -> None:
    """A feed asks again on each new connection."""
