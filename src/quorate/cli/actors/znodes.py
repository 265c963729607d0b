"""Reads the znodes of actors. Those of others are skipped, and garbled data is shown as such."""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import asdict
from typing import Any, Final, NamedTuple

import click
from msgspec import structs

from quorate.actors.core.record import ANSWER_KEEP_MS
from quorate.cli.shell.objects import for_json
from quorate.client import Client, NoAuth, NoNode
from quorate.client.core.actors.receipts import untyped_arguments
from quorate.client.core.actors.store import PARTITIONS_MAX
from quorate.errors import QuorateError, UsageError
from quorate.objects import codec
from quorate.objects.values import plain
from quorate.printable import printable
from quorate.protocol import actor_layout as layout
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import ROOT, Actor, folder_of
from quorate.protocol.actor_records import Letter, Record, Reminder
from quorate.protocol.actor_status import ClassStatus
from quorate.protocol.job_record import SKEW_MAX_MS
from quorate.protocol.recipe_layout import EXCLUSIVE, MEMBER, queue

GARBLED: Final = "it cannot be read: other data, a later form, or no permission"
_AT_ONCE: Final = 64
_NAME: Final = re.compile(r"([^\W\d]\w*)-([0-9]{1,4})-([fi])([0-9]{1,19})")


class Mail(NamedTuple):
    """A znode in ``inbox`` or ``failed``; ``letter`` is None until it is read, or if garbled."""

    actor: Actor
    folder: str
    number: int
    path: str
    letter: Letter | None = None

    @property
    def name(self) -> str:
        """``Account-17-f42``. A folder never gives a number twice."""
        return f"{self.actor.kind}-{self.actor.partition}-{self.folder[0]}{self.number}"

    @property
    def due_ms(self) -> int:
        """Until when it is delayed; 0 if it has no delay."""
        return layout.delayed_until(self.path.rpartition("/")[2])

    def describe(self) -> dict[str, Any]:
        """For JSON."""
        letter = self.letter or Letter("", b"", 0, GARBLED)
        waits = "delayed" if self.due_ms else "waiting"
        state = "set aside" if self.folder == "failed" else "stuck" if letter.reason else waits
        return {
            "name": self.name,
            "state": state,
            "class": self.actor.kind,
            "key": self.actor.key,
            **_described(letter.asked),
            "is_reminder": letter.reminder is not None,
            "date_ms": letter.sent_ms,
            "due_ms": self.due_ms or None,
            "reason": letter.reason,
            "path": self.path,
        }


class Reader:
    """The actors below one client's root."""

    def __init__(self, client: Client) -> None:
        self.client = client

    async def classes(self, only: str | None = None) -> dict[str, int]:
        """The number of partitions by class. Raises QuorateError if ``only`` is not among them."""
        found = {}
        for name in filter(str.isidentifier, await self._children(ROOT)):
            try:
                head = (await self.client.get(f"{ROOT}/{name}")).data[:5]
            except NoNode:
                continue
            except NoAuth:
                click.echo(printable(f"quorate: no permission to read {ROOT}/{name}"), err=True)
                continue
            if head.isdigit() and 0 < int(head) <= PARTITIONS_MAX:
                found[name] = int(head)
        if only is not None and only not in found:
            raise QuorateError(
                f"there is no class {only!r}; there is: {', '.join(found) or 'none'}"
            )
        return found if only is None else {only: found[only]}

    async def status(self, kind: str, partitions: int) -> dict[str, Any]:
        """A class's ``ClassStatus`` and receipts. Its workers include those that hold nothing."""
        status = ClassStatus(kind)
        for note in await self._notes(f"{ROOT}/{kind}/workers", MEMBER):
            if worker := layout.parse_worker(note):
                status.workers[worker[0]] = 0

        async def add(number: int) -> int:
            status.add_partition(number, await self._holder(kind, number))
            folders = [folder_of(kind, number, each) for each in ("state", "inbox", "failed")]
            stats = await _each(self.client.exists, folders)
            status.add_folders(*(stat.num_children if stat else 0 for stat in stats))
            alarms = await self._children(folder_of(kind, number, "alarms"))
            status.add_alarms(alarms, _now_ms())
            stat = await self.client.exists(folder_of(kind, number, layout.RECEIPTS))
            return stat.num_children if stat else 0

        receipts = sum(await _each(add, range(partitions)))
        status.unheld.sort()
        return asdict(status) | {"idempotency_keys": receipts}

    async def keys(self, kind: str, prefix: str, limit: int | None) -> dict[str, Any]:
        """The keys of the stored actors, sorted, and whether ``limit`` has left some out."""
        stored: list[str] = []
        for number in range((await self.classes(kind))[kind]):
            names = await self._children(folder_of(kind, number, "state"))
            keys = [it for it in map(layout.key_of, names) if it is not None]
            if keys := [it for it in keys if it.startswith(prefix)]:
                deleted = await self._deleted(kind, number, set(keys))
                stored += [it for it in keys if it not in deleted]
        keys = sorted(stored)[:limit]
        return {"class": kind, "keys": keys, "more": len(stored) - len(keys)}

    async def _deleted(self, kind: str, partition: int, keys: set[str]) -> set[str]:
        """Those whose records only keep answers. Their alarms are near, so few records are read."""
        names = await self._children(folder_of(kind, partition, "alarms"))
        until_ms = _now_ms() + ANSWER_KEEP_MS + SKEW_MAX_MS
        alarms = filter(None, map(layout.parse_alarm, names))

        async def if_deleted(key: str) -> list[str]:
            data = await self._data(Actor(kind, partition, key).path("state"))
            record = Record() if data is None else records.decode(data, Record)
            return [key] if record and record.state is None and not record.reminders else []

        near = [key for due_ms, key in alarms if due_ms <= until_ms and key in keys]
        return {key for found in await _each(if_deleted, near) for key in found}

    async def find(self, kind: str, key: str) -> Actor:
        """An actor with its partition. Raises QuorateError for a wrong key or class."""
        if key.encode(errors="replace").decode() != key:
            raise UsageError(f"the key {key!r} is not UTF-8")
        if len(key.encode()) > layout.KEY_BYTES_MAX:
            raise UsageError(f"a key has at most {layout.KEY_BYTES_MAX} bytes")
        return Actor(kind, layout.partition_of(key, (await self.classes(kind))[kind]), key)

    async def mail_of(self, actor: Actor, folder: str) -> list[Mail]:
        """An actor's znodes in ``inbox`` or ``failed``, unread; delayed ones last, by date."""
        mail = await self._mail(actor.kind, actor.partition, folder)
        return sorted((it for it in mail if it.actor == actor), key=lambda it: it.due_ms)

    async def actor(self, kind: str, key: str, messages_max: int) -> dict[str, Any]:
        """All that is stored of an actor, with the first of its messages."""
        actor = await self.find(kind, key)
        try:
            znode = await self.client.get(actor.path("state"))
        except NoNode:
            znode = None
        record = records.decode(znode.data, Record) if znode else Record()
        state, reminders = (record.state, record.reminders) if record else (None, {})
        failed, waiting = [await self.mail_of(actor, it) for it in ("failed", "inbox")]
        read = await self._read(failed[:messages_max] + waiting[:messages_max])
        kept = [_shown(_fields, base) for base in state.kept.values()] if state else []
        return {
            "class": kind,
            "key": key,
            "partition": actor.partition,
            "worker": await self._holder(kind, actor.partition),
            "saved_ms": znode.stat.mtime if znode else None,
            "is_garbled": record is None,
            "version": state.version if state else None,
            "state": _shown(_fields, state.base) if state else None,
            "kept": {k: v for part in kept if isinstance(part, dict) for k, v in part.items()},
            "reminders": {name: _reminder(name, each) for name, each in reminders.items()},
            "failed": len(failed),
            "waiting": len(waiting),
            "messages": [each.describe() for each in read],
        }

    async def failed(self, only: str | None, *, with_stuck: bool) -> list[Mail]:
        """What was set aside, and the messages that are being tried again."""

        async def of(place: tuple[str, int]) -> list[Mail]:
            mail = await self._mail(*place, "failed")
            inbox = await self._mail(*place, "inbox") if with_stuck else []
            firsts = {each.actor: each for each in reversed(inbox) if not each.due_ms}
            due = [each for each in inbox if 0 < each.due_ms <= _now_ms() + SKEW_MAX_MS]
            return [*mail, *firsts.values(), *due]

        classes = await self.classes(only)
        listed = await _each(of, [(it, n) for it, count in classes.items() for n in range(count)])
        read = await self._read([each for mail in listed for each in mail])
        return [it for it in read if it.folder == "failed" or not it.letter or it.letter.reason]

    async def named(self, name: str) -> Mail:
        """The job with this name. Raises QuorateError."""
        if not (parts := _NAME.fullmatch(name)):
            raise UsageError(f"{name!r} is not like Account-17-f42; see `quorate actors failed`")
        mail = await self._mail(parts[1], int(parts[2]), "failed" if parts[3] == "f" else "inbox")
        found = await self._read([each for each in mail if each.name == name])
        if len(found) != 1:
            reason = "several znodes are" if found else "nothing is"
            raise QuorateError(f"{reason} called {name}; nothing was changed")
        return found[0]

    async def _children(self, path: str) -> list[str]:
        try:
            return await self.client.children(path)
        except NoNode:
            return []

    async def _data(self, path: str) -> bytes | None:
        try:
            return (await self.client.get(path)).data
        except NoNode:
            return None
        except NoAuth:
            return b""

    async def _notes(self, path: str, label: str) -> list[bytes]:
        paths = [f"{path}/{each.name}" for each in queue(await self._children(path), label)]
        return [note for note in await _each(self._data, paths) if note]

    async def _holder(self, kind: str, partition: int) -> str | None:
        notes = await self._notes(folder_of(kind, partition, "lock"), EXCLUSIVE)
        return notes[0][:300].decode(errors="replace") if notes else None

    async def _mail(self, kind: str, partition: int, folder: str) -> list[Mail]:
        path = folder_of(kind, partition, folder)
        names = [(layout.parse_letter(name), name) for name in await self._children(path)]
        return [
            Mail(Actor(kind, partition, key), folder, number, f"{path}/{name}")
            for (number, key), name in sorted((at, name) for at, name in names if at)
        ]

    async def _read(self, mail: list[Mail]) -> list[Mail]:
        found = zip(mail, await _each(self._data, [each.path for each in mail]), strict=True)
        return [
            each._replace(letter=records.decode(data, Letter))
            for each, data in found
            if data is not None
        ]


async def _each[T](read: Callable[[Any], Awaitable[T]], items: Iterable[Any]) -> list[T]:
    waiting, found = list(items), list[T]()
    for first in range(0, len(waiting), _AT_ONCE):
        found += await asyncio.gather(*map(read, waiting[first : first + _AT_ONCE]))
    return found


def _fields(base: bytes) -> Any:
    return codec.decode(plain(base))


def _described(asked: bytes) -> dict[str, Any]:
    arguments = _shown(untyped_arguments, asked.partition(b" ")[2])
    return {"method": records.method_of(asked), "arguments": arguments}


def _reminder(name: str, reminder: Reminder) -> dict[str, Any]:
    schedule = {key: it for key, it in structs.asdict(reminder).items() if key != "asked"}
    return schedule | _described(reminder.call(name))


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _shown(decode: Callable[[bytes], Any], data: bytes) -> Any:
    """A value for JSON; in base64 if it is garbled, which may raise anything."""
    try:
        return for_json(decode(data))
    except Exception:
        return for_json(data)
