"""Begins to apply an outcome: checks its transcripts, converts objects, and tries parked calls.

The sessions that it lists are resumed next, and take the other effects (``effects.py``).
"""

from typing import Any

from quorate.objects import work
from quorate.objects.active import stored_type
from quorate.objects.work import Moment, Outcome, Transcript
from quorate.tree.objects import parked_calls, unaudited, znodes
from quorate.tree.objects.effects import Place
from quorate.tree.state import State
from quorate.tree.watching.watch_events import EventSink


def begin(state: State, watches: EventSink, data: bytes, date_ms: int) -> list[int]:
    """Fill ``state.effects``; return the sessions to resume."""
    outcome: Outcome = work.decode(Outcome, data)
    moment, effects = outcome.moment, state.effects
    state.host.replay_bytes += 1  # a replay needs this version's fields, which an edit may drop
    if not is_timely(state, moment):
        return []
    effects.moment, effects.refusals, effects.sets = moment, outcome.refusals, outcome.sets
    for transcript in outcome.transcripts:
        if is_current(state, transcript, moment.zxid):
            _open(state, watches, transcript, date_ms)
    sessions: list[int] = outcome.sessions
    return sessions


def is_timely(state: State, moment: Moment) -> bool:
    """Whether the log has reached the time that calls have seen, and no restore came since."""
    return moment.time_ms <= state.time_ms and moment.floor == state.floor


def is_current(state: State, transcript: Transcript, zxid: int) -> bool:
    """Whether the object and its class are as they were at ``zxid``, and may be changed now."""
    path, active = transcript.path, state.classes.get(transcript.name)
    if active is None or active.version != transcript.version:
        return False
    znode = state.objects.get(path)
    if znode is None or not transcript.exists:
        return znode is None and not transcript.exists
    if znode.mzxid > zxid or path in state.frozen or state.is_locked(path):
        return False
    return bool(transcript.conversion) == needs_conversion(znode.instance)


def needs_conversion(instance: Any) -> bool:
    """Whether a runner must send an object whole before it can send changes of it."""
    return bool(not instance.is_stored or instance.is_outdated)


def _open(state: State, watches: EventSink, transcript: Transcript, date_ms: int) -> None:
    path = transcript.path
    znode = state.objects.get(path)
    if znode is not None and (transcript.conversion or transcript.wakes_first):
        state.zxid += 1
        state.touch(path, znode)
        znodes.note_call(state, path, state.zxid, False)
    if znode is not None and transcript.conversion:
        old = znode.instance
        new = stored_type().of_base(old.active, path, transcript.conversion)
        new.clock_offset_ms = old.clock_offset_ms if old.is_audited else 0
        znodes.take_conversion(state, watches, path, znode, new, state.zxid, date_ms)
        unaudited.settle(state, path, znode)
    state.effects.places[path] = Place(transcript, None if znode is None else znode.instance)
    if znode is not None and transcript.wakes_first:
        parked_calls.wake(state, watches, path, state.zxid, date_ms)
