"""Reads all that is stored for some classes of actors, and finds what they cannot read.

It only reads, and holds the names in one folder and the data of ``_AT_ONCE`` znodes at a time.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.actors.classes import ActorClass
from quorate.actors.readable import check_letter, check_record
from quorate.actors.serving import name_refusals
from quorate.cli.actors.znodes import Mail
from quorate.client import Client, NoAuth, NoNode
from quorate.client.actors.host import host_of
from quorate.errors import UsageError
from quorate.protocol.actor_layout import ROOT, Actor, folder_of, key_of, parse_letter

UNCHECKED: Final = "unchecked"
_AT_ONCE: Final = 64


class Problem(NamedTuple):
    """Something that a class cannot read, or that could not be checked.

    Attributes:
        what: "class", "record", "reminder", "waiting", "set aside" or ``UNCHECKED``.
        name: for a message, the one that ``quorate actors drop`` takes.
        key: of its actor, if it has one.
    """

    what: str
    name: str
    key: str | None
    path: str
    reason: str


@dataclass(slots=True)
class Tally:
    """How much of a class has been checked. ``is_known`` is None until the cluster has said."""

    name: str
    is_known: bool | None = None
    records: int = 0
    reminders: int = 0
    waiting: int = 0
    failed: int = 0


class Scan:
    """One pass over the znodes of ``kinds``. It is no snapshot: workers go on meanwhile.

    Attributes:
        others: the cluster's other classes; only read if it does not know one of ``kinds``.
        position: the class that is being read, its partition, and the number of its partitions.
    """

    def __init__(
        self,
        client: Client,
        kinds: Sequence[ActorClass],
        on_problem: Callable[[Problem], None],
        on_progress: Callable[[], None],
    ) -> None:
        self._client, self._kinds = client, kinds
        self._on_problem, self._on_progress = on_problem, on_progress
        self.tallies = [Tally(kind.name) for kind in kinds]
        self.others: list[str] = []
        self.position = "", 0, 1

    async def run(self) -> None:
        """Raises QuorateError if the nodes stop answering."""
        await self._client.sync()
        pairs = list(zip(self._kinds, self.tallies, strict=True))
        counts = [await self._check_class(*pair) for pair in pairs]
        classes = [kind.cls for kind, tally in pairs if tally.is_known is not None]
        for name, reason in (await name_refusals(self._client, classes)).items():
            self._on_problem(Problem("class", name, None, f"{ROOT}/{name}", reason))
        for (kind, tally), partitions in zip(pairs, counts, strict=True):
            for number in range(partitions):
                self.position = kind.name, number, partitions
                await self._check_records(kind, number, tally)
                # In this order, what a worker sets aside meanwhile is not missed.
                tally.waiting += await self._check_letters(kind, number, "inbox", "waiting")
                tally.failed += await self._check_letters(kind, number, "failed", "set aside")
        if any(each.is_known is False for each in self.tallies):
            own = {kind.name for kind in self._kinds}
            names = await self._children(ROOT)
            self.others = [it for it in names if it not in own and not it.startswith(".")]

    async def _check_class(self, kind: ActorClass, tally: Tally) -> int:
        """Return the number of partitions to read."""
        engine, path = self._client._engine, f"{ROOT}/{kind.name}"  # noqa: SLF001
        host = host_of(engine, self._client._root)  # noqa: SLF001
        due_ms = engine.due(engine.settings.request_timeout_ms)
        try:
            partitions = await host.run(host.caller.store.count(kind.name), due_ms, path)
        except NoAuth:
            self._on_forbidden(path)
            return 0
        except UsageError as error:
            self._on_problem(Problem("class", kind.name, None, path, str(error)))
            return 0
        tally.is_known = partitions > 0
        return partitions

    async def _check_records(self, kind: ActorClass, partition: int, tally: Tally) -> None:
        folder = folder_of(kind.name, partition, "state")
        async for name, data in self._read(folder):
            if (key := key_of(name)) is None:  # no worker reads it either
                continue
            actor = str(Actor(kind.name, partition, key))
            tally.records += 1
            for reminder, reason in check_record(kind, data):
                tally.reminders += reminder is not None
                if reason:
                    it = ("reminder", f"{actor}.{reminder}") if reminder else ("record", actor)
                    self._on_problem(Problem(*it, key, f"{folder}/{name}", reason))

    async def _check_letters(self, kind: ActorClass, partition: int, box: str, what: str) -> int:
        folder, count = folder_of(kind.name, partition, box), 0
        async for name, data in self._read(folder):
            if (parsed := parse_letter(name)) is None:
                continue
            count += 1
            if reason := check_letter(kind, data):
                number, key = parsed
                mail = Mail(Actor(kind.name, partition, key), box, number, f"{folder}/{name}")
                self._on_problem(Problem(what, mail.name, key, mail.path, reason))
        return count

    async def _read(self, folder: str) -> AsyncIterator[tuple[str, bytes]]:
        names = await self._children(folder)
        for first in range(0, len(names), _AT_ONCE):
            self._on_progress()
            some = names[first : first + _AT_ONCE]
            reads = [self._client.get(f"{folder}/{name}") for name in some]
            answers = await asyncio.gather(*reads, return_exceptions=True)
            for name, answer in zip(some, answers, strict=True):
                if not isinstance(answer, BaseException):
                    yield name, answer.data
                elif isinstance(answer, NoAuth):
                    self._on_forbidden(f"{folder}/{name}")
                elif not isinstance(answer, NoNode):
                    raise answer

    async def _children(self, path: str) -> list[str]:
        try:
            return await self._client.children(path)
        except NoNode:
            return []
        except NoAuth:
            self._on_forbidden(path)
            return []

    def _on_forbidden(self, path: str) -> None:
        reason = "no permission to read it; log in as the workers do"
        self._on_problem(Problem(UNCHECKED, path, None, path, reason))
