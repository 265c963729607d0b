"""Stores the data of an application with objects, actors, jobs and merging values, with real nodes.

``application/cluster.zip`` is of three nodes, and ``application/groups.zip`` of two groups of one.
Each has the directories after kill -9, a backup, the classes (``stored_club.py``), and
``expected.json`` with every znode at the time of the backup and of the kill.

The same things are written twice. Those of ``early`` are in the backup and in every snapshot, and
those of ``late`` only in the log. The groups were killed in a transaction over ``/a`` and ``/b``,
which group 1 had committed and group 2 had only prepared.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from datetime import date
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from queue import Queue
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Any
from unittest.mock import patch

import quorate
from quorate.objects import shipped
from released.commands import printed, run
from released.stored import (
    Listing,
    MovedCluster,
    StoredCluster,
    listing,
    pack,
    peer_address,
    wait_audited,
)
from support.dying_client import die_before, place_accounts
from support.groups import Groups
from support.harness import PATIENCE, Cluster, Node, wait_until
from support.ports import HOST

CLASSES = "club.py"
KINDS = ("cluster", "groups")
_SECRET = "0123456789abcdef" * 4
_SESSION_MS = 600_000  # its ephemeral znodes must outlast a slow test


@contextmanager
def imported(file: Path) -> Iterator[ModuleType]:
    """The module of this file."""
    with patch("sys.path", [str(file.parent), *sys.path]):
        module = import_module(file.stem)
    try:
        yield module
    finally:
        del sys.modules[module.__name__]


def imported_club(directory: Path) -> AbstractContextManager[ModuleType]:
    """The classes in this directory."""
    return imported(directory / CLASSES)


def copy_club(directory: Path) -> None:
    shutil.copy(Path(__file__).with_name("stored_club.py"), directory / CLASSES)


def hosting(directory: Path) -> list[str]:
    """The options of nodes for the classes in this directory."""
    objects = f"{directory / CLASSES}:Till,quorate.objects.shipped:Queue"
    return ["--objects", objects, "--session-timeout-max", "600s"]


def moved_groups(directory: Path, options: list[str]) -> Groups:
    """Two groups on free ports, with the secret of the stored ones."""
    groups = Groups(directory, options=[*options, "--segment-size", "16KiB"])
    groups.secret_file.write_text(_SECRET)
    return groups


def nodes_of(service: Cluster | Groups) -> list[Node]:
    return service.nodes if isinstance(service, Groups) else list(service.nodes.values())


def znodes(servers: str) -> Listing:
    """All znodes with their groups, but those of the nodes and of the open transaction."""
    with quorate.connect_sync(servers, session_timeout_ms=_SESSION_MS) as client:
        client.sync("/")
        return {
            path: [*found, client.group_of(path)]
            for path, found in listing(client).items()
            if path not in ("/a", "/b") and not path.startswith("/zookeeper")
        }


def store_application(directory: Path) -> None:
    """Write both archives."""
    for kind in KINDS:
        with TemporaryDirectory() as name, patch("socket.gethostname", lambda: "app1"):
            place = Path(name)
            copy_club(place)
            with imported_club(place) as club, _stored_service(kind, place) as service:
                service.start()
                expected = _write_and_kill(service, club, place / "backup.q")
            (place / "expected.json").write_text(json.dumps(expected))
            pack(place, directory / f"{kind}.zip", CLASSES, "expected.json")


def _stored_service(kind: str, place: Path) -> MovedCluster | Groups:
    if kind == "cluster":
        return StoredCluster(place, (1, 2, 3), hosting(place))
    groups = moved_groups(place, hosting(place))
    for number, node in enumerate(groups.nodes, 1):
        node.cluster = f"1={peer_address(number)}"
        node.options += ["--peer-listen", peer_address(number)]
    return groups


def _write_and_kill(service: Cluster | Groups, club: ModuleType, backup: Path) -> dict[str, Any]:
    servers, nodes = service.servers, nodes_of(service)
    client = quorate.connect_sync(servers, session_timeout_ms=_SESSION_MS, hangup_timeout_ms=0)
    with client:
        place_accounts(client)
        kept = [write_part(client, servers, club, "early")]
        expected = {"backup": znodes(servers)}
        admin = [f"{HOST}:{node.admin_port}" for node in nodes]
        for asked in [",".join(admin)] if isinstance(service, Groups) else admin:
            backup.unlink(missing_ok=True)
            assert run(f"snapshot save {backup} --admin {asked}").exit_code == 0
        kept.append(write_part(client, servers, club, "late"))
        expected["killed"] = znodes(servers)
        wait_audited(nodes[-1])
        if isinstance(service, Groups):
            die_before("finish", servers, *nodes)
        service.kill_all()
        for replica in kept:
            with suppress(quorate.QuorateError):
                replica.close(timeout_ms=1)
    return expected


def write_part(client: Any, servers: str, club: ModuleType, part: str) -> Any:
    """Write one of everything. A lock stays held, and the replica that is returned stays open."""
    top, moved = f"/{part}", f"/{part}/moved"
    client.ensure(f"{top}/spread")
    for number in range(8):
        client.create(f"{top}/spread/{number}", b"10")
    client.spread(f"{top}/spread")
    client.place(f"{top}/placed", group=2)
    with client.transaction() as change:
        change.create(f"{top}/placed/paid", b"8")
        for number in range(8):
            change.set(f"{top}/spread/{number}", b"9")
    client.create(f"{moved}/tickets/t-", sequential=True, make_parents=True)
    client.lock(f"{moved}/lock", note=b"ann").acquire()
    till = client.object(f"{moved}/till", club.Till)
    for _ in range(40):
        till.ring(2)
    client.object(f"{moved}/queue", shipped.Queue).put(b"first")
    _write_job(client, f"{moved}/job")
    with client.merging(f"{moved}/sealed", club.Visits) as sealed:
        sealed.state.visit("ann", 5)
        sealed.seal()
    replica = client.merging(f"{moved}/open", club.Visits).open()
    replica.state.visit("ann", 5)
    replica.flush()
    client.move(moved, group=2)
    client.move(f"{top}/spread", group=2, ranges=range(64))
    till.ring(20)
    replica.state.visit("bob", 30)
    replica.flush()
    asyncio.run(_write_actors(servers, club, part))
    client.actor(f"{part}-cay", club.Patron).send(club.Patron.mail, "sent without a worker")
    return replica


def _write_job(client: Any, path: str) -> None:
    runs: Queue[None] = Queue()

    def work(_: quorate.Run) -> None:
        runs.put(None)
        raise OSError("no paper")

    with client.job(path, work, every_ms=200, note="ann"):
        runs.get(timeout=PATIENCE)


async def _write_actors(servers: str, club: ModuleType, part: str) -> None:
    """Ann has three reminders, Bob a message that is set aside, and Cay one that is stuck."""

    def have_failed() -> bool:
        failed = printed(f"actors failed --servers {servers}")["failed"]
        return sum(each["key"].startswith(part) for each in failed) == 2

    club.is_mail_down = True
    async with (
        quorate.connect(servers, session_timeout_ms=_SESSION_MS) as client,
        quorate.worker(client, [club.Patron]),
    ):
        ann, bob, cay = (client.actor(f"{part}-{n}", club.Patron) for n in ("ann", "bob", "cay"))
        await ann.add(100)
        await ann.give(f"{part}-bob", 30)
        await ann.enrol(club.Card(date(2019, 5, 1), Decimal("9.90"), {"pool"}))
        await client.send(bob.add, -50)
        await client.send(cay.mail, "stuck")
        await client.send(cay.mail, "behind it")
        await asyncio.to_thread(wait_until, have_failed, PATIENCE, "two messages have failed")
