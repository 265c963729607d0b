"""Cuts and the mark, which is the highest cut that a cluster knows of (``protocol/cuts.py``).

A write has the mark at which it is applied, a transaction across groups that of its home at its
``decide``. It is in exactly the views with a higher number.

Invariants:
    * the mark never falls, and a view opens only above it; so nothing later is in that view
    * below feature level 2, and until its first cut, a cluster has no trace of all this
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.cuts import (
    GAP_FACTOR,
    GAP_MS_MIN,
    SHORT_WAIT_MS,
    WAIT_MS_MAX,
    CutAnswer,
    encode_answer,
)
from quorate.protocol.jute import LONG, Reader
from quorate.protocol.zookeeper import ErrorCode, encode_reply
from quorate.replication.old_levels import LEVEL_WITH_GROUPS, LEVEL_WITH_LONG_CUTS
from quorate.tree.cuts.shares import COMMON_GAP_FACTOR, ROUND_MS, WAITING_MS
from quorate.tree.cuts.views import View
from quorate.tree.groups.teams import team_number
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Owner
from quorate.tree.state import State, Transaction

_MARKS_AT_FIRST: Final = 1 << 48
_MARKS_PER_MS: Final = 1 << 16
_MARK_MAX: Final = 1 << 61


def wait_ms_max(level: int) -> int:
    """The longest commit wait at this feature level."""
    return WAIT_MS_MAX if level >= LEVEL_WITH_LONG_CUTS else SHORT_WAIT_MS


def apply_cut(
    state: State, txn: Transaction, frames: bytes, at: int, stop: int, xid: int, with_reply: bool
) -> bytes:
    """``number, wait -> accepted, mark, retry``. It takes no zxid."""
    if state.level < LEVEL_WITH_GROUPS:
        raise Refused(ErrorCode.UNIMPLEMENTED)
    state.gate.require_some_grant(txn.session)
    reader = Reader(frames, at + 12, stop)
    try:
        number, wait_ms = reader.int64(), reader.int32()
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    if number < 1 or not 0 <= wait_ms <= wait_ms_max(state.level):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if _is_shared(state):
        is_accepted, retry_ms = _cut_for_team(state, txn, number, wait_ms, xid)
    else:
        retry_ms, asker = _rest_ms(state), txn.session.owner
        is_accepted = not retry_ms and cut(state, number, wait_ms, txn.time_ms, asker, xid)
    txn.zxid = state.zxid
    answer = encode_answer(CutAnswer(is_accepted, state.mark, retry_ms))
    return encode_reply(xid, txn.zxid, 0, answer) if with_reply else b""


def _is_shared(state: State) -> bool:
    """Whether teams compete for cuts. On a single cluster each can use the cuts of the others."""
    return state.gate.policy.is_enabled and state.group is not None


def _cut_for_team(
    state: State, txn: Transaction, number: int, wait_ms: int, xid: int
) -> tuple[bool, int]:
    """Whether the cut is accepted, and else when to try again."""
    shares, now_ms, date_ms = state.cut_shares, state.time_ms, txn.time_ms
    team = team_number(state.gate, txn.session)
    if own_ms := shares.resting.left_ms(team, now_ms):
        return False, own_ms
    common_ms = max(GAP_MS_MIN, COMMON_GAP_FACTOR * wait_ms)
    retry_ms = max(_rest_ms(state), shares.kept_ms(team, common_ms, now_ms, date_ms))
    may_cut = not retry_ms and number <= _team_mark_max(date_ms)
    if not (may_cut and cut(state, number, wait_ms, date_ms, txn.session.owner, xid)):
        shares.waiting.put(team, WAITING_MS, now_ms)
        return False, retry_ms
    shares.resting.put(team, _rest_ms(state), now_ms)
    state.cut_due_ms = now_ms + common_ms
    return True, 0


def cut_for_backup(state: State, number: int, wait_ms: int, date_ms: int) -> bool:
    """Like ``cut``; a backup awaits no rest, and goes before all teams."""
    is_accepted = cut(state, number, wait_ms, date_ms)
    if _is_shared(state):
        state.cut_shares.keep_for_backup(wait_ms, state.time_ms, is_accepted=is_accepted)
    return is_accepted


def _rest_ms(state: State) -> int:
    """Until the next cut. After a restore, the log's time may be far from the stored one."""
    rest_ms = state.cut_due_ms - state.time_ms
    return rest_ms if 0 < rest_ms <= GAP_FACTOR * wait_ms_max(state.level) else 0


def cut(
    state: State, number: int, wait_ms: int, date_ms: int, asker: Owner | None = None, xid: int = 0
) -> bool:
    """Open a view and begin the commit wait, if ``number`` can become the mark."""
    if not state.mark < number <= _mark_max(date_ms):
        return False
    state.mark, group = number, state.group
    wait_ms = 0 if group is None else wait_ms
    is_early = _rest_ms(state) > 0 or bool(state.cut_shares.resting.teams(state.time_ms))
    earlier_ms = state.long_wait_ms if is_early else 0  # backups and other teams may come early
    state.long_wait_ms = max(earlier_ms, wait_ms if wait_ms > SHORT_WAIT_MS else 0)
    state.cut_due_ms = state.time_ms + max(GAP_MS_MIN, GAP_FACTOR * wait_ms)
    state.views.add(View(number, None if group is None else group.shards, state.time_ms, date_ms))
    state.listen(state.views)
    state.commit_wait.begin(wait_ms, asker, xid)
    return True


def admit_mark(state: State, txn: Transaction, mark: int) -> None:
    """Refuse a team's step that would raise the mark out of turn; it may have made the mark up."""
    if mark > state.mark and (team := team_number(state.gate, txn.session)):
        kept_ms = state.cut_shares.kept_ms(team, 0, state.time_ms, txn.time_ms)
        if kept_ms or mark > _team_mark_max(txn.time_ms):
            raise Refused(ErrorCode.CONFLICT)


def carry_mark(state: State, mark: int, date_ms: int) -> None:
    """Take on a transaction's mark, so that no view has what follows it here, and lacks it."""
    state.mark = max(state.mark, min(mark, _mark_max(date_ms)))
    if mark > state.mark:  # a cut that the home has accepted must now be too late to count
        state.cut_due_ms = state.time_ms + max(_rest_ms(state), 2 * wait_ms_max(state.level))
    if state.group is not None and state.group.armed is not None:
        state.group.armed.note_mark(mark)


def skip_lost_cuts(state: State, floor: int) -> None:
    """After a restore, move the mark past the cuts that the old cluster has made since the backup.

    A client may still be reading at one of them, and would get another state under that number.
    The floor is a date, so two restores of one backup also move it differently far.
    """
    state.mark = state.views.loaded_mark = min(state.mark + floor // 1000, _MARK_MAX)


def _mark_max(date_ms: int) -> int:
    """Keeps a faulty client from using up the numbers, or from putting one group out of reach.

    The bound rises alike in all groups. Sound clients stay below its first term, whatever the date.
    """
    return min(_MARKS_AT_FIRST + max(date_ms, 0) * _MARKS_PER_MS, _MARK_MAX)


def _team_mark_max(date_ms: int) -> int:
    """Rises only when a slot begins, so that its team finds numbers that all groups accept.

    It lags by a round, to stay below ``_mark_max`` also in a group whose date is behind.
    """
    return _mark_max(date_ms - date_ms % ROUND_MS - ROUND_MS)


def sweep_views(state: State, now_ms: int) -> None:
    """Call on each tick; without views, writes pay nothing again."""
    state.views.sweep(now_ms)
    if not state.views.open:
        state.stop_listening(state.views)


def encode_cuts(state: State) -> bytes:
    """What is replicated, for snapshots and the digest; empty before the first cut."""
    shares = state.cut_shares.encode()
    more = LONG.pack(state.long_wait_ms) + shares if state.long_wait_ms or shares else b""
    return LONG.pack(state.mark) + LONG.pack(state.cut_due_ms) + more if state.mark or more else b""


def read_cuts(state: State, reader: Reader) -> None:
    """Inverse of ``encode_cuts``; raises ``RemoteProtocolError`` if it is malformed."""
    state.mark, state.cut_due_ms = reader.int64(), reader.int64()
    state.long_wait_ms = reader.int64() if reader.at < reader.end else 0
    if reader.at < reader.end:
        state.cut_shares.read(reader)
    state.views.loaded_mark = state.mark


def wait_after_loading(state: State) -> None:
    """A snapshot may hold a cut whose wait is not over, and writes that followed it."""
    if state.mark and state.group is not None:
        state.commit_wait.begin(max(state.long_wait_ms, SHORT_WAIT_MS))
