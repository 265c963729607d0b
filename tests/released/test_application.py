"""An application goes on with what it stored under a release, in one cluster and in groups.

``stored_application.py`` made the data.
"""

from __future__ import annotations

import asyncio
import json
from datetime import date
from decimal import Decimal
from pathlib import Path
from queue import Queue
from types import ModuleType
from typing import Any
from zipfile import ZipFile

import pytest

import quorate
from quorate.objects import shipped
from released.commands import printed, run
from released.opened import open_store
from released.stored import MovedCluster
from released.stored_application import hosting, imported_club, moved_groups, nodes_of, znodes
from support.groups import Groups
from support.harness import PATIENCE, wait_until

each_archive = pytest.mark.parametrize(
    "archive",
    sorted(Path(__file__).parent.glob("*/application/*.zip")),
    ids=lambda path: f"{path.parents[1].name}-{path.stem}",
)


def unpack(archive: Path, directory: Path) -> Any:
    """Returns what is expected."""
    with ZipFile(archive) as packed:
        packed.extractall(directory)
    return json.loads((directory / "expected.json").read_text())


def service_of(
    archive: Path, directory: Path, node_ids: tuple[int, ...], options: list[str]
) -> MovedCluster | Groups:
    if archive.stem == "groups":
        return moved_groups(directory, options)
    return MovedCluster(directory, node_ids, options)


def go_on(servers: str, directory: Path, parts: list[str], accounts: bytes) -> None:
    with (
        imported_club(directory) as club,
        quorate.connect_sync(servers, session_timeout_ms=60_000) as client,
    ):
        assert (client.get("/a").data, client.get("/b").data) == (accounts, accounts)
        for part in parts:
            use_znodes(client, f"/{part}")
            use_values(client, club, f"/{part}/moved")
            use_job(client, f"/{part}/moved/job")

        async def with_worker() -> None:
            async with (
                quorate.connect(servers, session_timeout_ms=60_000) as own,
                quorate.worker(own, [club.Patron]),
            ):
                await asyncio.to_thread(use_actors, client, servers, club, parts)

        asyncio.run(with_worker())


def use_znodes(client: Any, top: str) -> None:
    def collect(change: Any) -> int:
        paths = [f"{top}/spread/{name}" for name in change.children(f"{top}/spread")]
        total = sum(int(change.get(path).data) for path in (*paths, f"{top}/placed/paid"))
        for path in paths:
            change.delete(path)
        return total

    lock = f"{top}/moved/lock"
    with pytest.raises(quorate.LockBusy):
        client.lock(lock, timeout_ms=0).acquire()
    ((name, held),) = client.children_data(lock).items()
    client.delete(f"{lock}/{name}")
    with client.lock(lock) as hold:
        assert hold.fence > held.stat.czxid
        assert client.transact(collect, under=hold) == 80
    assert client.children(f"{top}/spread") == []
    client.move(f"{top}/moved", group=1)
    assert client.create(f"{top}/moved/tickets/t-", sequential=True).endswith("t-0000000001")


def use_values(client: Any, club: ModuleType, top: str) -> None:
    assert client.object(f"{top}/till", club.Till).ring(1) == 101
    assert client.object(f"{top}/queue", shipped.Queue).take().data == b"first"
    with client.merging(f"{top}/sealed", club.Visits) as sealed:
        assert sealed.settled().shown() == [1, True, 5, 5, {"ann"}, {"ann": 1}, {"ann": 5}, "ann"]
        with pytest.raises(quorate.merging.Sealed):
            sealed.state.visit("bob", 1)
    with client.merging(f"{top}/open", club.Visits) as visits:  # its replica never closed
        assert list(visits.settled(accept_losses=True).last.siblings()) == ["bob"]
        visits.state.visit("ann", 7)
        guests = [{"ann", "bob"}, {"ann": 2, "bob": 1}, {"ann": 12, "bob": 30}]
        assert visits.settled(accept_losses=True).shown() == [3, True, 30, 5, *guests, "ann"]


def use_job(client: Any, path: str) -> None:
    runs: Queue[quorate.Run] = Queue()
    with client.job(path, runs.put, every_ms=200):
        runs.get(timeout=PATIENCE)
    record = json.loads(client.get(f"{path}/__job__").data)
    assert record["last"]["outcome"] == "ok"
    assert "no paper" in record["error"]["text"]  # a job that began anew would have none


def use_actors(client: Any, servers: str, club: ModuleType, parts: list[str]) -> None:
    def reaches(key: str, *state: Any) -> None:
        wait_until(
            lambda: client.actor(key, club.Patron).get() == state, PATIENCE, f"{key} {state}"
        )

    def is_settled() -> bool:
        (patrons,) = printed(f"actors list --servers {servers}")["classes"]
        return patrons["waiting"] == patrons["late"] == 0

    wait_until(is_settled, PATIENCE, "messages and reminders have woken their actors")
    card = club.Card(date(2019, 5, 1), Decimal("9.90"), {"pool"})
    for part in parts:
        reaches(f"{part}-ann", 70, card, ["greeted for 2020"])
        reaches(f"{part}-cay", 0, None, ["stuck", "behind it", "sent without a worker"])
        reminders = printed(f"actors show Patron {part}-ann --servers {servers}")["reminders"]
        assert sorted(reminders) == ["expire", "review"]
        client.actor(f"{part}-ann", club.Patron).give(f"{part}-bob", 25)
        reaches(f"{part}-bob", 55, None, [])
    printed(f"actors retry --all --servers {servers}")
    for part in parts:
        reaches(f"{part}-bob", 5, None, [])


@each_archive
def test_one_part_lies_in_the_snapshot_and_one_in_the_log(archive: Path, tmp_path: Path) -> None:
    """So each node reads both forms of everything when it starts."""
    unpack(archive, tmp_path)
    directories = list(tmp_path.rglob("data"))
    assert len(directories) > 1
    for directory in directories:
        disk, store, recovered = open_store(directory)
        snapshot = b"".join(store.open_snapshot(recovered.snapshot))
        log = b"".join(e.payload for e in recovered.entries if e.index > recovered.snapshot.index)
        store.close()
        disk.close()
        assert b"/early/moved" in snapshot
        assert b"/late" not in snapshot
        assert b"/late/moved/till" in log


@pytest.mark.process
@each_archive
def test_an_application_goes_on_after_a_kill(archive: Path, tmp_path: Path) -> None:
    """Every znode is in its group, the open transaction commits, and waiting work is done once."""
    expected = unpack(archive, tmp_path)
    with service_of(archive, tmp_path, (1, 2, 3), hosting(tmp_path)) as service:
        service.start()
        has_groups = isinstance(service, Groups)
        assert znodes(service.servers) == expected["killed"]
        go_on(service.servers, tmp_path, ["early", "late"], b"new" if has_groups else b"old")


@pytest.mark.process
@each_archive
def test_an_application_goes_on_from_a_backup(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Restored nodes have every znode of that time, and waiting work is done once."""
    monkeypatch.setattr(
        "quorate.client.core.jobs.agenda.SKEW_MAX_MS", 0
    )  # or jobs rest for a minute
    expected = unpack(archive, tmp_path)
    with service_of(archive, tmp_path / "restored", (1,), hosting(tmp_path)) as service:
        for number, node in enumerate(nodes_of(service), 1):
            group = f"--group {number}" if isinstance(service, Groups) else ""
            own = f"--id 1 --data {node.data} --cluster {node.cluster} {group} --skip-wait"
            done = run(f"snapshot restore {tmp_path / 'backup.q'} {own}")
            assert done.exit_code == 0, done.output
        service.start()
        assert znodes(service.servers) == expected["backup"]
        go_on(service.servers, tmp_path, ["early"], b"old")
