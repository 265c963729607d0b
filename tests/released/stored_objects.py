"""Makes data directories and a backup with replicated objects, with real nodes.

``objects/data.zip`` holds the directories of three nodes that were killed together, a backup from
the time of their snapshots, and the classes. ``objects/expected.json`` has:

    nodes       ``options``: what the nodes need to be started with
    calls       class and method, by path, of a call that lies both in the snapshot and after it
    backup      the value of each object at the snapshot, as ``quorate shell get`` shows it
    cluster     the same at the end
    afterwards  for both, calls of ``quorate shell`` and what they must answer

At feature level 1 an object below 512 bytes is stored without calls, so all but the counter and the
lock are larger. From level 2 on, only the log has calls.
"""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Any

from click.testing import CliRunner

import quorate
from quorate.cli.main import cli
from quorate.objects import blocking, shipped
from released.stored import StoredCluster, pack, save, wait_audited
from support.harness import wait_until

CLASSES = "depot.py"
_SHIPPED = "quorate.objects.shipped:Queue,KeyValue,RateLimiter,Semaphore,PriorityLock,Counter"
_OBJECTS = f"{{directory}}/{CLASSES}:Depot,Diary,Roll,{_SHIPPED},quorate.objects.blocking:RLock"
_OPTIONS = ["--session-timeout-max", "600s", "--objects", _OBJECTS]
_SESSION_MS = 600_000  # parked calls end with their session, which must outlast a slow test
_LEASE_MS = 300 * 86_400_000
_CALLS = {
    "/depot": ["Depot", "put"],
    "/diary": ["Diary", "write"],
    "/roll": ["Roll", "enter"],
    "/queue": ["Queue", "put"],
    "/map": ["KeyValue", "set"],
    "/limiter": ["RateLimiter", "try_acquire"],
    "/permits": ["Semaphore", "acquire"],
    "/turns": ["PriorityLock", "request"],
}
_PATHS = (*_CALLS, "/counter", "/lock")
_AFTERWARDS = {
    "backup": [
        ["/depot put apple 100", 130],
        ["/depot count apple", 30],  # the parked call has taken 100
        ["/diary write more", 41],
        ["/roll newcomers", 4],
        ["/queue size", 19],
        ["/permits available", 40],
        ["/counter add 1", 42],
    ],
    "cluster": [
        ["/depot put apple 100", 132],
        ["/depot count apple", 32],  # the call that is parked in the snapshot has taken 100
        ["/depot put pear 50", 51],
        ["/depot count pear", 1],  # the one in the log has taken 50
        ["/diary write more", 42],
        ["/roll newcomers", 5],
        ["/queue size", 19],
        ["/permits available", 40],
        ["/counter add 1", 50],
    ],
}


def values(servers: str, paths: Iterable[str]) -> dict[str, Any]:
    """The fields of these objects, as one node has them."""
    script = "".join(f"get {path}\n" for path in paths)
    answers = shell(servers, "sync\n" + script)
    return {answer["path"]: answer["state"] for answer in answers}


def shell(servers: str, script: str) -> list[Any]:
    """The answers of ``quorate shell``, which needs no classes."""
    done = CliRunner().invoke(cli, ["shell", "--json", "--servers", servers], input=script)
    assert done.exit_code == 0, done.output
    return [json.loads(line) for line in done.stdout.splitlines()]


def store_objects(directory: Path) -> dict[str, Any]:
    """Write the archive; returns what is expected of it."""
    with TemporaryDirectory() as name, ThreadPoolExecutor() as threads:
        place = Path(name)
        shutil.copy(Path(__file__).with_name("stored_classes.py"), place / CLASSES)
        sys.path.append(name)
        own = import_module(Path(CLASSES).stem)
        options = [option.format(directory=place) for option in _OPTIONS]
        _store_first_version(place, own, [text.replace("Roll", "RollV1") for text in options])
        with StoredCluster(place, (1, 2, 3), options) as cluster:
            cluster.start()
            client = quorate.connect_sync(
                cluster.servers, session_timeout_ms=_SESSION_MS, hangup_timeout_ms=0
            ).open()

            def park(item: str, count: int) -> None:
                parked = len(client.children("/depot"))
                threads.submit(client.object("/depot", own.Depot).take, item, count)
                wait_until(lambda: len(client.children("/depot")) > parked, 30, "it is parked")

            try:
                _wait_for_upgrade(cluster.servers)
                _write_first_half(client, own, park)
                before = values(cluster.servers, _PATHS)
                for node in cluster.nodes.values():
                    (place / "backup.q").unlink(missing_ok=True)
                    save(node, place / "backup.q")
                _write_second_half(client, own, park)
                after = values(cluster.servers, _PATHS)
                wait_audited(cluster.leader())
                cluster.wait_quiet_log()
                cluster.kill_all()
            finally:
                client.close()
        pack(place, directory / "data.zip", CLASSES)
    return {
        "nodes": {"options": _OPTIONS},
        "calls": _CALLS,
        "backup": before,
        "cluster": after,
        "afterwards": _AFTERWARDS,
    }


def _store_first_version(place: Path, own: ModuleType, options: list[str]) -> None:
    with StoredCluster(place, (1, 2, 3), options) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.servers) as client:
            for number in range(60):
                client.object("/roll", own.RollV1).enter(f"founder number {number}")


def _wait_for_upgrade(servers: str) -> None:
    wait_until(lambda: "founders" in values(servers, ["/roll"])["/roll"], 60, "Roll is upgraded")


def _write_first_half(client: Any, own: ModuleType, park: Callable[[str, int], None]) -> None:
    """Fill every object; this is in the snapshot."""
    depot = client.object("/depot", own.Depot)
    depot.lease(Decimal("1200.50"), datetime(2020, 2, 29, 12, 30, tzinfo=UTC))
    depot.put("pear")
    for _ in range(30):
        depot.put("apple")
    park("apple", 100)
    for number in range(40):
        client.object("/diary", own.Diary).write(f"on day {number} nothing happened")
        client.object("/map", shipped.KeyValue).set(f"key-{number}", b"value %d" % number * 3)
    for name in ("Ada", "Béla", "千代", "Eve"):
        client.object("/roll", own.Roll).enter(name)
    queue = client.object("/queue", shipped.Queue)
    for number in range(18):
        queue.put(b"job %d" % number * 8)
    queue.ack(queue.take().receipt)
    queue.take(lease_ms=_LEASE_MS)
    queue.put(b"later", delay_ms=_LEASE_MS)
    queue.put(b"once", attempts=1)
    limiter = client.object("/limiter", shipped.RateLimiter)
    limiter.configure(10, per_ms=_LEASE_MS)
    permits = client.object("/permits", shipped.Semaphore)
    permits.resize(100)
    for number in range(60):
        limiter.try_acquire(f"customer-{number}")
        permits.acquire(lease_ms=_LEASE_MS)
        client.object("/turns", shipped.PriorityLock).request(number % 3, lease_ms=_LEASE_MS)
    client.object("/counter", shipped.Counter).add(41)
    client.object("/lock", blocking.RLock).acquire("ann")


def _write_second_half(client: Any, own: ModuleType, park: Callable[[str, int], None]) -> None:
    """Change every object, and be refused; this is only in the log."""
    depot = client.object("/depot", own.Depot)
    depot.put("apple", 5)
    with suppress(own.Unknown):
        depot.take("fig")
    with suppress(ZeroDivisionError):
        depot.share("apple", among=0)
    assert depot.take("apple", count=3) == 32
    park("pear", 50)
    client.object("/diary", own.Diary).write({"weather": ["rain", 7.5, None]})
    client.object("/roll", own.Roll).enter("Dora")
    entries = client.object("/map", shipped.KeyValue)
    entries.compare_and_set("key-1", b"swapped", entries.set("key-1", b"changed"))
    entries.delete("key-2")
    queue = client.object("/queue", shipped.Queue)
    queue.put(b"after the snapshot")
    queue.ack(queue.take().receipt)
    queue.retry(queue.take().receipt, after_ms=_LEASE_MS)
    client.object("/limiter", shipped.RateLimiter).try_acquire("customer-0", tokens=2)
    permits = client.object("/permits", shipped.Semaphore)
    permits.acquire(lease_ms=_LEASE_MS)
    permits.release(1)
    turns = client.object("/turns", shipped.PriorityLock)
    turns.request(priority=9, lease_ms=_LEASE_MS)
    turns.release(1)
    client.object("/counter", shipped.Counter).add(8)
    client.object("/lock", blocking.RLock).acquire("ann")
