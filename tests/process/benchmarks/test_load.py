"""The load generator of ``bench/load`` tells the truth: about latency, about rates, about errors.

What it costs itself is checked by ``python bench load-cost``.
"""

import json
import shutil
import subprocess
import time
from collections import Counter
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import run_load
from clients import Client
from keys import key_name
from run_load import Load, Work
from systems import SYSTEMS

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import OpCode
from support.harness import PATIENCE, wait_until
from support.scripted_server import ScriptedServer
from support.services import QUICK_JVM

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(shutil.which("cc") is None, reason="no C compiler here: apt install gcc"),
]


def run(server: ScriptedServer, *flags: str) -> subprocess.CompletedProcess[str]:
    command = [run_load.loader(), "-s", server.address, "-u", "0", *flags]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def report(server: ScriptedServer, *flags: str) -> dict[str, Any]:
    done = run(server, *flags)
    assert done.returncode == 0, done.stderr
    begin, end, line = done.stdout.splitlines()
    assert (begin, end) == ("begin", "end")
    return dict(json.loads(line))


def percentile(values: list[float], share: float) -> float:
    return sorted(values)[int((len(values) - 1) * share)]


def test_percentiles_are_those_of_the_server() -> None:
    """Of answers that take 100 ms, and every tenth 400 ms, it reports p50 and p99 as they were."""
    with ScriptedServer(lambda number, _: 0.4 if number % 10 == 0 else 0.1) as server:
        found = report(server, "-n", "32", "-t", "3")
    assert found["ops"] > 32
    # The server also answers the writes that are open at the end, which the report leaves out.
    for name, least_ms, share in (("p50_ms", 100, 0.75), ("p99_ms", 400, 1)):
        most_ms = percentile(server.at_most_ms, share)
        assert least_ms * 0.99 <= found[name] <= most_ms * 1.05, name


def test_a_fixed_rate_is_kept_and_its_latency_counts_from_when_a_request_was_due() -> None:
    """A server that stands still for a second spoils the latency of all that was due meanwhile."""
    behind_seconds = []

    def stall(number: int, seconds: float) -> float:
        if seconds > 2.0:
            behind_seconds.append(seconds - number / 100)
        return max(0.0, 2.0 - seconds) if seconds > 1.0 else 0.0

    with ScriptedServer(stall) as server:
        found = report(server, "-n", "4", "-t", "5", "-r", "100")
    assert found["ops_s"] <= 105
    assert min(behind_seconds) < 0.2  # at some moment it had caught up
    assert found["p90_ms"] > 400  # a fifth was due in that second, and waited half of it
    assert found["max_ms"] > 900
    with ScriptedServer(stall) as server:
        found = report(server, "-n", "4", "-t", "3")
    assert found["p90_ms"] < 400  # only four requests noticed
    assert found["silence_ms"] > 900


@pytest.mark.parametrize(
    ("place", "change", "message"),
    [
        (0, 1, "instead of"),
        (1, -100, "zxid"),
        (2, -4, "got error -4"),
        (3, 1, "has version"),
    ],
    ids=["xid", "zxid", "error", "version"],
)
def test_a_wrong_answer_ends_the_run(place: int, change: int, message: str) -> None:
    """One answer among many with a wrong xid, zxid, error or version is noticed."""

    def spoil(number: int, answer: list[int]) -> None:
        if number == 300:
            answer[place] += change

    with ScriptedServer(spoil=spoil) as server:
        done = run(server, "-n", "3", "-t", "50")
    assert done.returncode == 1
    assert message in done.stderr


@pytest.mark.parametrize("name", SYSTEMS)
def test_every_system_answers_every_kind_of_request_rightly(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each protocol's requests and checks fit the real server, where that is installed."""
    if SYSTEMS[name].version() is None:
        pytest.skip(f"no {name} here: make bench-peers")
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", " ".join(QUICK_JVM))
    with SYSTEMS[name](tmp_path) as system:
        system.start()
        run_load.fill(system, 100, Load(3, 4))
        reads_and_writes = ("set", "get", "linear-get")
        works = [Work("", "", operation, keys=10) for operation in (*reads_and_writes, "create")]
        for work in works + [Work("", "", each, on_tree=True) for each in reads_and_writes]:
            # A wrong answer raises; a stalled server may give none within so short a time.
            measure = partial(run_load.measure, system, work, Load(8, 4), 0.3, 0.1)
            wait_until(lambda measure=measure: measure().ops_s, PATIENCE, f"answers to {work}")


def test_the_tree_outlasts_a_run_and_is_still_checked(tmp_path: Path) -> None:
    """A pass writes each key once, and a write by someone else ends the next pass."""
    with SYSTEMS["quorate"](tmp_path, 1) as system:
        system.start()
        run_load.fill(system, 2_500, Load(2, 16))
        run_load.visit_each(system, "set", Load(7, 4))
        with closing(Client(system.ports[1][0])) as client:
            paths = [key_name(number).encode() for number in range(2_500)]
            client.send([wire.get(OpCode.EXISTS, path) for path in paths])
            versions = Counter(client.reply().stat().version for _ in paths)
            assert versions == {1: 2_493, 2: 7}  # each connection begins with a write
            client.pipeline([wire.set_data(paths[1_234], bytes(128))])
        with pytest.raises(SystemExit, match="gave up"):
            run_load.visit_each(system, "get", Load(5, 4))


def test_gaps_are_reported_on_the_clock_of_this_process() -> None:
    """So they can be compared with the pauses of the disk."""
    before = time.monotonic()
    with ScriptedServer(lambda *_: 0.1) as server:
        gaps = report(server, "-t", "3")["gaps"]
    assert gaps
    assert all(before < begin <= end - 0.09 < time.monotonic() for begin, end in gaps)


def test_the_floor_is_measured_and_leaves_no_file(tmp_path: Path) -> None:
    """A directory that cannot be used is an error, not a fast disk."""
    assert run_load.floor_ms(tmp_path, "write", 0.1) > 0
    assert not list(tmp_path.iterdir())
    with pytest.raises(subprocess.CalledProcessError):
        run_load.floor_ms(tmp_path / "missing", "write")
