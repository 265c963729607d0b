"""The znodes of actors, and which worker has which partition. Stored data depends on all of it.

    /actors/.secret                                what callers and workers prove that they can read
    /actors/Account                                the number of partitions, and recent releases
    /actors/Account/workers/                       a group; each note is "ADDRESS VERSION"
    /actors/Account/17/lock/                       each note is an address
    /actors/Account/17/state/kann                  a ``Record``
    /actors/Account/17/inbox/kann-0000000042       a ``Letter``; ``failed`` has the same form
    /actors/Account/17/inbox/d1798761600000-kann-0000000043   one that is delayed until that date
    /actors/Account/17/alarms/1798761600000-kann   empty: when the first reminder is due
    /actors/Account/17/trials/kann                 a ``Trial``
    /actors/Account/17/receipts/9f86d081...        the ``Receipt`` of an idempotency key

A partition is never split between groups: a new holder reads without ``sync``, because its lock and
its records share a log.
"""

import re
from collections.abc import Sequence
from hashlib import blake2b
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

ROOT: Final = "/actors"
SECRET: Final = f"{ROOT}/.secret"
PARTITIONS: Final = 64
FOLDERS: Final = ("lock", "state", "inbox", "failed", "alarms", "trials")
RECEIPTS: Final = "receipts"
"""A folder that a partition gets with its first idempotency key."""
KEY_BYTES_MAX: Final = 256
TLS: Final = "tls://"
"""Begins the address of a worker that speaks TLS."""

_IS_PLAIN: Final = re.compile(r"[A-Za-z0-9_.~:@-]*").fullmatch


class Actor(NamedTuple):
    """Names one actor; ``kind`` is the name of its class."""

    kind: str
    partition: int
    key: str

    def __str__(self) -> str:
        return f"{self.kind}({self.key!r})"

    def path(self, folder: str) -> str:
        """Its znode in a folder of its partition."""
        return f"{folder_of(self.kind, self.partition, folder)}/{name_of(self.key)}"

    def alarm(self, due_ms: int) -> str:
        """Its alarm for this date."""
        return f"{folder_of(self.kind, self.partition, 'alarms')}/{due_ms}-{name_of(self.key)}"

    def mail(self, due_ms: int = 0) -> str:
        """What precedes the sequence number of a message to it; with a date, of a delayed one."""
        delay = f"d{due_ms}-" if due_ms else ""
        return f"{folder_of(self.kind, self.partition, 'inbox')}/{delay}{name_of(self.key)}-"

    def receipt(self, name: str) -> str:
        """The znode of one of its idempotency keys."""
        return f"{folder_of(self.kind, self.partition, RECEIPTS)}/{name}"


def folder_of(kind: str, partition: int, folder: str) -> str:
    """The path of one of ``FOLDERS``."""
    return f"{ROOT}/{kind}/{partition}/{folder}"


def name_of(key: str) -> str:
    """Any key as the name of a znode. The letter in front covers "", "." and ".."."""
    return "k" + (key if _IS_PLAIN(key) else quote(key, safe=":@"))


def key_of(name: str) -> str | None:
    """The key in such a name; None if no key has this name."""
    key = unquote(name[1:]) if "%" in name else name[1:]
    return key if name_of(key) == name else None


def parse_letter(name: str) -> tuple[int, str] | None:
    """The number and the key in the name of a message; None for a foreign name."""
    front, _, number = name.rpartition("-")
    if front.startswith("d") and parse_alarm(front[1:]):
        front = front.partition("-")[2]
    return _numbered(number, front)


def delayed_until(name: str) -> int:
    """The date in a name that ``parse_letter`` takes; 0 if the message has no delay."""
    return int(name[1:].partition("-")[0]) if name[0] == "d" else 0


def parse_alarm(name: str) -> tuple[int, str] | None:
    """The date and the key in the name of an alarm; None for a foreign name."""
    number, _, rest = name.partition("-")
    return None if number.startswith("0") else _numbered(number, rest)


def _numbered(number: str, name: str) -> tuple[int, str] | None:
    key = key_of(name)
    is_number = number.isascii() and number.isdecimal() and len(number) < 20
    return (int(number), key) if is_number and key is not None else None


def parse_worker(note: bytes) -> tuple[str, int] | None:
    """The address and the class's version in a worker's note; None for a foreign note."""
    address, _, version = note.partition(b" ")
    is_own = version.isdigit() and len(version) < 20
    return (address.decode(errors="replace"), int(version)) if is_own else None


def _hash(text: str) -> int:
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest())


def partition_of(key: str, partitions: int) -> int:
    """The partition of a key."""
    return _hash(key) % partitions


def owners_of(kind: str, workers: Sequence[tuple[str, int]], partitions: int) -> list[str]:
    """Each partition's worker, among those of the highest version; "" if there is none.

    Rendezvous hashing moves few partitions when the group changes; the cap keeps shares equal.
    """
    newest = max((version for _, version in workers), default=0)
    load = {address: 0 for address, version in workers if version == newest}
    share_max = -(-partitions // max(len(load), 1))
    pairs = [(_hash(f"{kind}/{n}/{each}"), n, each) for n in range(partitions) for each in load]
    owners = [""] * partitions
    for _, number, address in sorted(pairs, reverse=True):
        if not owners[number] and load[address] < share_max:
            owners[number] = address
            load[address] += 1
    return owners
