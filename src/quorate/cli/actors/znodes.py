"""Reads the znodes of actors. Those of others are skipped, and garbled data is shown as such."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import asdict
from typing import Any, Final, NamedTuple, TypeVar

import click
from msgspec import structs

from quorate.cli.shell.objects import for_json
from quorate.client import Client, NoAuth, NoNode
from quorate.client.core.actors.store import PARTITIONS_MAX
from quorate.errors import QuorateError, UsageError
from quorate.objects import codec
from quorate.objects.value_codec import EXACT, untyped
from quorate.objects.values import plain
from quorate.printable import printable
from quorate.protocol import actor_layout as layout
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import ROOT, Actor, folder_of
from quorate.protocol.actor_records import Letter, Record
from quorate.protocol.actor_status import ClassStatus
from quorate.protocol.recipe_layout import EXCLUSIVE, MEMBER, queue

T = TypeVar("T")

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

    def describe(self) -> dict[str, Any]:
        """For JSON."""
        letter = self.letter or Letter("", b"", 0, GARBLED)
        state = "set aside" if self.folder == "failed" else "stuck" if letter.reason else "waiting"
        return {
            "name": self.name,
            "state": state,
            "class": self.actor.kind,
            "key": self.actor.key,
            "method": records.method_of(letter.asked),
            "arguments": _shown(_arguments, letter.asked.partition(b" ")[2]),
            "is_reminder": letter.reminder is not None,
            "date_ms": letter.sent_ms,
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
        """A class's ``ClassStatus``. Its workers include those that hold nothing."""
        status = ClassStatus(kind)
        for note in await self._notes(f"{ROOT}/{kind}/workers", MEMBER):
            if worker := layout.parse_worker(note):
                status.workers[worker[0]] = 0

        async def add(number: int) -> None:
            status.add_partition(number, await self._holder(kind, number))
            folders = [folder_of(kind, number, each) for each in ("state", "inbox", "failed")]
            stats = await _each(self.client.exists, folders)
            status.add_folders(*(stat.num_children if stat else 0 for stat in stats))
            alarms = await self._children(folder_of(kind, number, "alarms"))
            status.add_alarms(alarms, time.time_ns() // 1_000_000)

        await _each(add, range(partitions))
        status.unheld.sort()
        return asdict(status)

    async def actor(self, kind: str, key: str, messages_max: int) -> dict[str, Any]:
        """All that is stored of an actor, with the first of its messages."""
        actor = Actor(kind, layout.partition_of(key, (await self.classes(kind))[kind]), key)
        try:
            znode = await self.client.get(actor.path("state"))
        except NoNode:
            znode = None
        record = records.decode(znode.data, Record) if znode else Record()
        state, reminders = (record.state, record.reminders) if record else (None, {})
        folders = [await self._mail(kind, actor.partition, it) for it in ("failed", "inbox")]
        failed, waiting = ([each for each in mail if each.actor == actor] for mail in folders)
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
            "reminders": {name: structs.asdict(each) for name, each in reminders.items()},
            "failed": len(failed),
            "waiting": len(waiting),
            "messages": [each.describe() for each in read],
        }

    async def failed(self, only: str | None, *, with_stuck: bool) -> list[Mail]:
        """What was set aside, and the messages that are being tried again."""

        async def of(place: tuple[str, int]) -> list[Mail]:
            mail = await self._mail(*place, "failed")
            inbox = await self._mail(*place, "inbox") if with_stuck else []
            return mail + list({each.actor: each for each in reversed(inbox)}.values())  # the first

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


async def _each(read: Callable[[Any], Awaitable[T]], items: Iterable[Any]) -> list[T]:
    waiting, found = list(items), list[T]()
    for first in range(0, len(waiting), _AT_ONCE):
        found += await asyncio.gather(*map(read, waiting[first : first + _AT_ONCE]))
    return found


def _fields(base: bytes) -> Any:
    return codec.decode(plain(base))


def _arguments(body: bytes) -> Any:
    if body[:1] != EXACT:
        return codec.decode(body)
    return {name: untyped(part) for name, part in codec.decode(body[1:]).items()}


def _shown(decode: Callable[[bytes], Any], data: bytes) -> Any:
    """A value for JSON; in base64 if it is garbled, which may raise anything."""
    try:
        return for_json(decode(data))
    except Exception:
        return for_json(data)
