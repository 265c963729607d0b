"""``serve --record`` on real nodes, and ``quorate replay`` on what they leave."""

import json
import re
import shutil
import subprocess
import sys
import time
from contextlib import suppress

import pytest
from click.testing import CliRunner

import quorate
from quorate.cli.replay import page
from quorate.cli.replay.command import command
from quorate.cli.replay.text import date
from quorate.consensus.registry import ENGINES
from quorate.errors import BadInput, SettingsError, UsageError
from quorate.objects.loading import load_classes
from quorate.recording.playback import Playback, ended_us, select
from quorate.recording.ring import Ring, read_segments
from quorate.tree.tree import Tree
from support.harness import (
    PATIENCE,
    Cluster,
    SteadyCluster,
    environment,
    quorate_command,
    run_quorate,
    wait_until,
)
from support.ports import free_base_port

pytestmark = pytest.mark.process

SKEW_US = 200_000
RING_BYTES = 4 << 20
NEVER_US = 1 << 62
DIARY = """
from dataclasses import dataclass, field
import quorate

@dataclass
class Diary:
    lines: list[str] = field(default_factory=list)

    @quorate.command
    def add(self, line: str) -> int:
        self.lines.append(line)
        return len(self.lines) // len(line)
"""
SEARCH = """
    @quorate.query
    def search(self) -> None:
        re.fullmatch("(a+)+", "a" * 99 + "b")

import re
"""


def start(cluster):
    for node in cluster.nodes.values():
        node.options += ["--record", str(node.directory / "ring")]
    cluster.start(60)
    return [node.directory / "ring" for node in cluster.nodes.values()]


def size_of(ring):
    with suppress(FileNotFoundError):  # a file was renamed or deleted meanwhile
        return sum(file.stat().st_size for file in ring.iterdir())
    return 0


def wait_for_checkpoint(ring, number=1):
    wait_until((ring / f"{number:010}.checkpoint").exists, PATIENCE, f"checkpoint {number}")


def replay(*arguments):
    return CliRunner().invoke(command, list(map(str, arguments)), catch_exceptions=False)


def spans_of(*arguments):
    result = replay(*arguments, "--json")
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)["spans"]


def logged_digest(node):
    return re.findall(r"with state digest (\w+)", node.log)[-1]


@pytest.fixture(scope="module")
def failover(tmp_path_factory):
    """The nodes and rings of a cluster whose leader was killed and came back."""
    with SteadyCluster(tmp_path_factory.mktemp("recorded")) as cluster:
        rings = start(cluster)
        with quorate.connect_sync(cluster.servers, auth=("ann", "swordfish")) as client:
            client.create("/private-path", b"")
            for ring in rings:
                wait_for_checkpoint(ring)
            time.sleep(2 * SKEW_US / 1e6)  # the nodes' first spans overlap, even with that skew
            for number in range(60):
                client.set("/private-path", b"private-value")
                if number == 30:
                    cluster.leader().kill()
            cluster.start(60)
        cluster.wait_quiet_log()
        for node in [*cluster.followers(), cluster.leader()]:
            node.terminate(60)
    return list(cluster.nodes.values()), rings


def test_digests_equal_the_nodes(failover):
    """Each process is a span, and a node that stopped has logged the digest of its replay."""
    nodes, rings = failover
    done = run_quorate("replay", *map(str, rings), "--json", seconds=120)
    assert (done.returncode, done.stderr) == (0, "")
    spans = json.loads(done.stdout)["spans"]
    assert len(spans) == 4
    digests = [span["digest"] for span in spans if span["is_digest_compared"]]
    assert digests == [logged_digest(node) for node in nodes]


def test_secrets(failover, tmp_path):
    """Files are private and have no password; the output has data only when asked."""
    _, rings = failover
    for file in (file for ring in rings for file in ring.iterdir()):
        assert b"swordfish" not in file.read_bytes()
        assert file.stat().st_mode & 0o077 == 0
    html = tmp_path / "run.html"
    plain = replay(*rings, "--trace", "--html", html).output + html.read_text()
    shown = replay(*rings, "--trace", "--html", html, "--show-data").output + html.read_text()
    for private in ("set /private-path", "private-", "private-value", "127.0.0.1"):
        assert private in shown
        assert private not in plain


@pytest.mark.parametrize("skew_us", [0, -SKEW_US])
def test_page_pairs_messages(failover, skew_us):
    """Most messages on the page arrive, and a clock that is behind is corrected."""
    spans = select(failover[1], None, NEVER_US)
    playback = Playback(spans, ended_us(spans, NEVER_US))
    playback.offsets_us[2] = skew_us
    observer = page.PageObserver(playback, 0, shows_data=False)
    playback.observers.append(observer)
    list(playback.run())
    kinds = [event[1] for event in observer.finish().events]
    assert kinds.count("up") == kinds.count("down") == 4
    assert kinds.count("a") > max(100, 0.9 * (kinds.count("m") - kinds.count("x")))
    assert abs(playback.offsets_us[2] - playback.offsets_us[1]) < SKEW_US / 2


def test_parts_of_a_run(failover, tmp_path, monkeypatch):
    """--until and --last select a time, and the page keeps only the latest turns."""
    _, rings = failover
    whole = spans_of(*rings)
    restart_us = max(span["began_us"] for span in whole)
    early = spans_of(*rings, "--until", date(restart_us - 1000))
    assert [span["ended_us"] < restart_us for span in early] == [True] * 3
    assert spans_of(*rings, "--last", "0s") == [max(whole, key=lambda span: span["ended_us"])]
    replay(*rings, "--html", tmp_path / "all.html")
    monkeypatch.setattr(page, "TURNS_MAX", 50)
    assert replay(*rings, "--html", tmp_path / "end.html").exit_code == 0
    few, many = ((tmp_path / name).read_text().count(',"m",') for name in ("end.html", "all.html"))
    assert few < many / 2


def test_exception_and_debugger(failover, tmp_path, monkeypatch):
    """An exception is reported with its step, and --break-at stops just before it."""
    _, rings = failover
    calls = []

    def broken(*_):
        calls.append("raise")
        raise KeyError("private-value")

    monkeypatch.setattr(Tree, "apply_frames", broken)
    result = replay(rings[0], "--html", tmp_path / "run.html")
    assert result.exit_code == 1
    for text in (result.output, (tmp_path / "run.html").read_text()):
        assert "raised KeyError" in text
        assert "private-value" not in text
    calls.clear()
    hook = lambda: calls.append(sys._getframe(1).f_locals["step"].method)
    monkeypatch.setattr(sys, "breakpointhook", hook)
    replay(rings[0], "--break-at", re.search(r"--break-at (\S+)", result.output)[1])
    assert calls[:2] == ["take", "raise"]


def test_bad_input(failover, tmp_path):
    """A torn end is ignored; damage and wrong directories are named."""
    nodes, rings = failover
    copy = shutil.copytree(rings[0], tmp_path / "copy")
    with pytest.raises(UsageError, match="both of node 1"):
        replay(rings[0], copy)
    with pytest.raises(BadInput, match="--record"):
        replay(nodes[0].data)
    file = read_segments(copy)[-1].inputs
    data = file.read_bytes()
    file.write_bytes(data[:-5])
    assert not spans_of(copy)[-1]["is_digest_compared"]
    file.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    with pytest.raises(BadInput, match=rf"{file.name}: the block at byte \d+ is damaged"):
        replay(copy)


def test_wrapped_ring(tmp_path):
    """The ring keeps its bound, and replays after its beginning is gone."""
    options = ["--record-size", f"{RING_BYTES}B", "--log-memory", "64KiB"]
    with Cluster(tmp_path, 1, options) as cluster:
        (ring,), node = start(cluster), cluster.nodes[1]
        with pytest.raises(SettingsError, match="another node uses it"):
            Ring(ring, RING_BYTES)
        with quorate.connect_sync(cluster.servers) as client, client.lock("/lock"):
            client.create("/a", b"")
            for segment in range(1, 11):
                wait_for_checkpoint(ring, segment)
                for _ in range(33):
                    client.set("/a", bytes(RING_BYTES // 8 // 32))
                    assert size_of(ring) <= RING_BYTES
                node.word("mntr")
                node.post("/snapshot")
                for path in ("/locks", "/metrics", "/commands/stat_reset", "/commands/hash"):
                    node.page(path)
        node.terminate(60)
    (span,) = spans_of(ring)
    assert read_segments(ring)[0].number > 3
    assert span["checkpoints_compared"] >= 2
    assert span["digest"] == logged_digest(node)


def test_state_too_large(tmp_path):
    """A node that cannot record says why and serves on; it records again when it can."""
    with Cluster(tmp_path, 1, ["--record-size", "1MiB", "--log-memory", "64KiB"]) as cluster:
        (ring,), node = start(cluster), cluster.nodes[1]
        with quorate.connect_sync(cluster.servers) as client:
            wait_for_checkpoint(ring)
            # A checkpoint may succeed with up to 256 KiB of this request; the rest begins another.
            client.create("/large", bytes(400 << 10))
            wait_until(lambda: "raise --record-size" in node.log, PATIENCE, "a warning")
            earlier = set(ring.glob("*.checkpoint"))
            client.delete("/large")
            wait_until(lambda: set(ring.glob("*.checkpoint")) - earlier, PATIENCE, "a checkpoint")
        node.terminate(60)
    before, after = spans_of(ring)
    assert before["ended_us"] < after["began_us"]
    assert after["digest"] == logged_digest(node)


@pytest.mark.parametrize("engine", ENGINES)
def test_objects(tmp_path, monkeypatch, engine):
    """Replicated objects replay from any checkpoint, and a missing class is named."""
    (tmp_path / f"{engine}_diary.py").write_text(DIARY)
    monkeypatch.syspath_prepend(tmp_path)
    objects = ["--objects", f"{tmp_path}/{engine}_diary.py:Diary"]
    options = [*objects, "--engine", engine, "--record-size", f"{RING_BYTES}B"]
    with Cluster(tmp_path, 1, options) as cluster:
        (ring,), node = start(cluster), cluster.nodes[1]
        with quorate.connect_sync(cluster.servers) as client:
            diary = client.object("/diary", load_classes(objects[1])[0].cls)
            for _ in range(10):
                diary.add("x" * 500)
            with pytest.raises(ZeroDivisionError):
                diary.add("")
            for _ in range(8):
                client.set("/", bytes(RING_BYTES // 64))
            wait_for_checkpoint(ring, 2)
            assert diary.add("y") == 11
        node.terminate(60)
    assert spans_of(ring, *objects)[0]["checkpoints_compared"] == 1
    assert spans_of(ring, *objects, "--last", "0s")[0]["digest"] == logged_digest(node)
    with pytest.raises(BadInput, match="--objects with the node's code of Diary version 1"):
        replay(ring)


def test_objects_after_an_edit_and_an_ended_query(tmp_path, monkeypatch):
    """The kept code comes from the data directory, and the endless query is not run again."""
    file = tmp_path / "edited_diary.py"
    file.write_text(DIARY + SEARCH)
    monkeypatch.syspath_prepend(tmp_path)
    cls = load_classes(f"{file}:Diary")[0].cls
    with Cluster(tmp_path, 1, ["--objects", f"{file}:Diary"]) as cluster:
        cluster.start(60)
        with quorate.connect_sync(cluster.servers) as client:
            client.object("/diary", cls).add("x")
        cluster.kill_all()
        file.write_text(f"{DIARY}{SEARCH}# edited\n")
        (ring,), node = start(cluster), cluster.nodes[1]
        with quorate.connect_sync(cluster.servers) as client:
            with pytest.raises(quorate.CallFailed):
                client.object("/diary", cls).search()
            assert client.object("/diary", cls).add("y") == 2
        node.terminate(60)
    assert spans_of(ring, "--data", str(node.data))[0]["digest"] == logged_digest(node)


def test_up_records_and_opens_the_page(tmp_path):
    """``up --open`` gives the browser the live page, and ``--record`` leaves a recording."""
    port, opened, browser = free_base_port(), tmp_path / "opened", tmp_path / "browser"
    browser.write_text(f'#!/bin/sh\necho "$1" > {opened}\n')
    browser.chmod(0o700)
    flags = ("--nodes", "1", "--dir", str(tmp_path), "--base-port", str(port), "--open", "--record")
    with subprocess.Popen(
        quorate_command("up", *flags), env=environment() | {"BROWSER": str(browser)}
    ) as up:
        try:
            address = wait_until(
                lambda: opened.exists() and opened.read_text(), PATIENCE, "a browser"
            )
        finally:
            up.terminate()
    assert address == f"http://127.0.0.1:{port + 200}/#ports={port + 200}\n"
    assert spans_of(tmp_path / "node-1" / "recording")[0]["is_digest_compared"]


@pytest.mark.parametrize(
    ("name", "expected"), [("log", "writable directory"), ("data/r", "in --data")]
)
def test_unusable_directory(tmp_path, name, expected):
    """A node that cannot record where it was told does not start."""
    with Cluster(tmp_path, 1, ["--record", str(tmp_path / "node-1" / name)]) as cluster:
        node = cluster.nodes[1]
        node.start()
        assert node.wait(60) == 2
        assert expected in node.log
