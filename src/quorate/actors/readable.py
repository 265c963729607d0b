"""Whether a class can read a stored record, message or reminder. Pure, for ``worker --check``.

It takes a worker's own steps up to the point where a method or hook would run. So defaults,
``__post_init__``, validators and ``upgrade`` do run.
"""

from collections.abc import Iterator
from typing import Final

from quorate.actors.classes import ActorClass
from quorate.errors import QuorateError
from quorate.objects.values import Unfit
from quorate.protocol import actor_records as records
from quorate.protocol.actor_records import Letter, Record, Reminder, State

_FOREIGN: Final = "its znode holds other data, or a later form"


def check_record(kind: ActorClass, data: bytes) -> Iterator[tuple[str | None, str]]:
    """Why the state (None), and each reminder by its name, cannot be read; "" if it can."""
    if (record := records.decode(data, Record)) is None:
        yield None, _FOREIGN
        return
    yield None, _check_state(kind, record.state)
    for name, reminder in record.reminders.items():
        yield name, _check_job(kind, reminder.call(name), reminder)


def check_letter(kind: ActorClass, data: bytes) -> str:
    """Why a message, or something that was set aside, cannot be read; "" if it can."""
    letter = records.decode(data, Letter)
    return _FOREIGN if letter is None else _check_job(kind, letter.asked, letter.reminder)


def _check_state(kind: ActorClass, stored: State | None) -> str:
    if isinstance(state := kind.fit(stored), str):
        return state
    try:
        kind.layout.load(state.base)
    except Exception as error:
        return _describe(error)
    return ""


def _check_job(kind: ActorClass, asked: bytes, reminder: Reminder | None) -> str:
    method, body = kind.method_of(asked)
    if method is None or method.is_query:
        return f"{kind.name} has no command {records.method_of(asked)!r}"
    try:
        method.take(body)
    except Exception as error:
        return f"the arguments do not fit {method.usage}: {error}"
    try:
        if reminder is not None:
            kind.next_occurrence(reminder, reminder.due_ms)
    except Exception as error:
        return f"its schedule cannot be followed: {_describe(error)}"
    return ""


def _describe(error: Exception) -> str:
    return str(error) if isinstance(error, (Unfit, QuorateError)) else repr(error)
