"""The writes to an actor's record that no command makes: its defaults, and its removal.

Invariants:
    * a default is stored before a query returns it, so no later code can give another value
    * a removed record leaves the date of its unconfirmed answers to its partition, so a late repeat
      of such a call is still refused
"""

from quorate.actors.core.hold import Hold
from quorate.actors.core.record import ABSENT, CachedRecord, checks_of, parts_of
from quorate.actors.core.wakeups import WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.errors import QuorateError
from quorate.protocol.job_record import SKEW_MAX_MS


def store_defaults(
    record: CachedRecord, hold: Hold, wakeups: WakeupSchedule
) -> Steps[QuorateError | None]:
    """Write the state as it was loaded, with its defaults. A command may be running meanwhile."""
    assert not record.is_writing, "each write needs the version that the last has made"
    change, record.is_writing = record.change_of_defaults(wakeups.alarms), True
    error = yield from hold.commit(parts_of(hold.store, change))
    record.is_writing = False
    if error is None:
        record.on_defaults_saved(change, hold.zxid_of)
        wakeups.set_alarm(record.actor.key, change.alarms[1])
    return error


def can_remove(record: CachedRecord, hold: Hold, wakeups: WakeupSchedule) -> bool:
    """Whether a record is empty and no call needs it. Renews a hold that is in the way too long."""
    key, date_ms = record.actor.key, hold.host.date_ms()
    kept_ms = (
        record.unconfirmed_ms - SKEW_MAX_MS if record.is_in_the_way else record.answers_expire_ms
    )
    if record.version == ABSENT or not record.is_empty or kept_ms > date_ms:
        return False
    if key in hold.doubted and 0 < wakeups.alarms.get(key, 0) <= date_ms:
        hold.renew()
    return key not in hold.doubted


def remove(record: CachedRecord, hold: Hold, wakeups: WakeupSchedule) -> Steps[None]:
    """Delete an empty record and its alarm."""
    actor, store, alarm_ms = record.actor, hold.store, wakeups.alarms.get(record.actor.key, 0)
    parts = [*checks_of(store, record.check()), store.deletion(actor.path("state"), record.version)]
    if alarm_ms:
        parts.append(store.deletion(actor.alarm(alarm_ms)))
    if record.unconfirmed_ms:
        hold.forgot_ms = max(hold.forgot_ms, record.unconfirmed_ms)
        at = store.at(hold.folder("state"))
        parts.append(requests.set_data(*at, b"%d" % hold.forgot_ms, None))
    if (yield from hold.commit(parts)) is None:
        wakeups.set_alarm(actor.key, 0)
