"""A run is repeated exactly by its seed, in another process with another hash seed (PL-9).

Within one process equal dict and set orders could hide a dependency on ``hash``; between processes
with different ``PYTHONHASHSEED`` they cannot. ``test_simulation_pool.py`` does this for drawn runs.
"""

import os
import subprocess
import sys

import pytest

from support import ROOT

pytestmark = pytest.mark.process


ENSEMBLE = """
import zlib
from support.ensemble_stories import agree, crash_and_restart, started
from support.virtual_client import RoamingClient, sync
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get, set_data

ensemble = started(5)
draw = ensemble.world.draw
clients = [RoamingClient(ensemble, node) for node in ensemble.hosts for _ in range(2)]
for number, client in enumerate(clients):
    client.ask(create(b"/n%d" % number, flags=number % 2))
for step in range(150):
    ensemble.world.run(draw(4_000))
    for number, client in enumerate(clients):
        client.tend()
        client.send(set_data(b"/n%d" % draw(6), b"%d" % step))
        client.send(get(OpCode.GET_DATA, b"/n%d" % draw(6), watch=True))
    if step % 60 == 20:
        crash_and_restart(ensemble, 1 + draw(3), draw(600_000))
agree(ensemble)
for client in clients:
    client.ask(sync())
    print(client.session_id, client.moves, client.order, zlib.crc32(b"".join(client.events)))
    print([(x, r.error, r.zxid, zlib.crc32(r.body)) for x, r in sorted(client.replies.items())])
print(ensemble.world.now_us, ensemble.world.events, ensemble.network.sent)
print([host.core.replica.digest() for host in ensemble.hosts.values()])
print([host.disk.counts() for host in ensemble.hosts.values()])
"""


def run(script: str, hash_seed: int) -> str:
    """What the script prints in a process of its own."""
    folders = ("src", "tests")
    environment = {
        **os.environ,
        "PYTHONHASHSEED": str(hash_seed),
        "PYTHONPATH": os.pathsep.join(str(ROOT / folder) for folder in folders),
    }
    done = subprocess.run(
        [sys.executable, "-c", script],
        env=environment,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_pl_9_seed_repeats_a_run_in_another_process_with_another_hash_seed() -> None:
    """PL-9: digests, replies, numbers of events and of disk operations are equal."""
    first = run(ENSEMBLE, 1)
    assert first.count("\n") >= 3
    assert run(ENSEMBLE, 4_242) == first


def test_pl_9_order_of_a_set_would_be_noticed() -> None:
    """PL-9 can fail: what depends on the hash of text differs between the two processes."""
    script = "print(list({f'name-{n}' for n in range(50)}))"
    assert run(script, 1) != run(script, 4_242)
