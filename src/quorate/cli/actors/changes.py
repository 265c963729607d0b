"""Calls and deletes an actor without its class.

Invariant: a record is written only under its partition's lock, so no worker keeps an older copy.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from quorate.actors.core.record import ANSWER_KEEP_MS
from quorate.cli.shell.objects import result_in
from quorate.client import AclEntry, Client, Hold, NoNode, QuotaExceeded
from quorate.client.actors.host import DriverHost, host_of
from quorate.client.core.actors.receipts import receipt_for
from quorate.client.core.actors.store import copyable
from quorate.client.core.actors.wire import DELETE, Reply
from quorate.errors import CallFailed
from quorate.objects.wire import failed
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import ROOT, Actor, folder_of, parse_alarm
from quorate.protocol.actor_records import Record


async def call(
    client: Client, actor: Actor, asked: bytes, idempotency_key: str | None, timeout_ms: int
) -> Any:
    """Call a query or a command; return its result for JSON, or raise its error."""
    method, receipt = records.method_of(asked), receipt_for(actor.kind, actor.key, idempotency_key)
    # Only the worker knows which of the two it is.
    answer = await _ask(client, actor, asked, timeout_ms, is_query=True)
    if answer == failed(f"the worker's {actor.kind} has no query {method!r}") or (
        receipt and answer.startswith(failed("it cannot be loaded"))  # a repeat needs no state
    ):
        answer = await _ask(client, actor, asked, timeout_ms, is_query=False, receipt=receipt)
    return result_in(answer, f"{actor}.{method}")


async def delete(client: Client, actor: Actor, timeout_ms: int) -> bool:
    """Do what ``quorate.delete`` does, even without a worker; say whether anything was stored."""
    acl = copyable((await client.get_acl(ROOT)).entries)
    # Callers take a note for an address, and wait while it is empty.
    lock = client.lock(folder_of(actor.kind, actor.partition, "lock"), note=b"", acl=acl)
    if await lock.contenders() or (hold := await lock.try_acquire()) is None:
        answer = await _ask(client, actor, DELETE, timeout_ms, is_query=False)
        return bool(result_in(answer, str(actor)))
    try:
        return await _delete_record(client, actor, hold, acl)
    finally:
        await hold.release()


async def _delete_record(client: Client, actor: Actor, hold: Hold, acl: Sequence[AclEntry]) -> bool:
    """Answers that a caller may still wait for stay, with an alarm at which a worker drops them."""
    try:
        znode = await client.get(actor.path("state"))
    except NoNode:
        return False
    if (record := records.decode(znode.data, Record)) is None:
        raise CallFailed(f"{actor}: its znode holds other data, or a later form; nothing changed")
    if record.state is None and not record.reminders:
        return False
    folder = folder_of(actor.kind, actor.partition, "alarms")
    found = filter(None, map(parse_alarm, await client.children(folder)))
    alarms = [actor.alarm(due_ms) for due_ms, key in found if key == actor.key]
    asked_ms = max([record.forgot_ms, *(date_ms for date_ms, _ in record.answers.values())])
    states = folder_of(actor.kind, actor.partition, "state")
    noted = (await client.get(states)).data[:20]
    forgot_ms = int(noted) if noted.isdigit() else 0
    rest = records.encode(Record(answers=record.answers, forgot_ms=record.forgot_ms))

    has_zxids = _host(client).has_extensions()
    condition: dict[str, Any] = {"if_unchanged": znode} if has_zxids else {"version": znode.version}

    async def write(*, keeps_answers: bool) -> None:
        async with client.transaction(under=hold) as transaction:
            for path in alarms:
                transaction.delete(path)
            if keeps_answers:
                transaction.set(actor.path("state"), rest, **condition)
                transaction.create(actor.alarm(asked_ms + ANSWER_KEEP_MS), acl=acl)
            else:  # as in ``upkeep.remove``, a late repeat of such a call is refused
                transaction.delete(actor.path("state"), **condition)
                if asked_ms > forgot_ms:
                    transaction.set(states, b"%d" % asked_ms)

    try:
        await write(keeps_answers=asked_ms + ANSWER_KEEP_MS > _host(client).date_ms())
    except QuotaExceeded:  # a full cluster must let an actor be deleted
        await write(keeps_answers=False)
    return True


def _host(client: Client) -> DriverHost:
    return host_of(client._engine, client._root)  # noqa: SLF001


async def _ask(client: Client, actor: Actor, asked: bytes, timeout_ms: int, **how: Any) -> bytes:
    caller = _host(client).caller
    ended: asyncio.Future[Reply | Exception] = asyncio.get_running_loop().create_future()
    begun = caller.call(
        actor.kind, actor.key, asked, ended.set_result, timeout_ms=timeout_ms, **how
    )
    try:
        outcome = await asyncio.shield(ended)
    finally:
        caller.cancel(begun)
    if isinstance(outcome, Exception):
        raise outcome
    return outcome.answer
