"""Throughput of five nodes while nodes are killed one after the other, as a picture.

    python tests/faults failure-graph [--seconds-each 4] [--svg FILE]

The kills of figure 8 in the ZooKeeper paper: a follower dies and comes back, another one, the
leader, two followers at once, the leader again. Clients keep requests outstanding, three of ten are
writes; one whose node dies goes elsewhere. Printed for each event: the longest time after it in
which no write was answered. Exit code 1 when that was more than two seconds.
"""

import math
import selectors
import socket
import struct
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import plots
from clients import Client
from command_line import parser

from faults.nemesis import Nemesis
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import REPLY_HEADER, OpCode
from support.harness import PATIENCE, Cluster, wait_until

RING, WRITES_OF_TEN = 1000, 3
HELLO = struct.pack(">iiqiqi16s", 44, 0, 0, 10_000, 0, 16, bytes(16))
BUCKET_SECONDS = 0.1
REST_MS_MAX = 2000
WRITES_MIN = 50  # between two events
POINTS = 200


class Caller:
    """One client: some requests outstanding on one node, or on its way to another."""

    def __init__(self, load: Load, number: int) -> None:
        path = b"/graph-%d" % number
        get, put = wire.get(OpCode.GET_DATA, path), wire.set_data(path, bytes(1024))
        self.frames = [(put if xid % 10 < WRITES_OF_TEN else get).frame(xid) for xid in range(RING)]
        self.load, self.turn = load, number
        self.connect()

    def connect(self) -> None:
        """Go to the next node that takes connections."""
        while True:
            self.turn += 1
            host, _, port = self.load.servers[self.turn % len(self.load.servers)].rpartition(":")
            try:
                self.socket = socket.create_connection((host, int(port)), 1)
                self.socket.sendall(HELLO)
                break
            except OSError:
                continue
        self.buffer, self.is_open, self.xid = b"", False, 0
        self.load.selector.register(self.socket, selectors.EVENT_READ, self)

    def receive(self) -> None:
        """Count the answers and send as many requests again."""
        try:
            chunk = self.socket.recv(262_144)
        except OSError:
            chunk = b""
        if not chunk:
            self.leave()
            self.connect()
            return
        data, at, count = self.buffer + chunk, 0, 0
        while len(data) - at >= REPLY_HEADER.size:
            length, xid, _, error = REPLY_HEADER.unpack_from(data, at)
            if len(data) - at < length + 4:
                break
            at += length + 4
            if not self.is_open:
                self.is_open, count = True, self.load.window
                continue
            if error:
                raise SystemExit(f"a request was refused: {error}")
            self.load.count(xid % 10 < WRITES_OF_TEN)
            count += 1
        self.buffer = data[at:]
        wanted = [self.frames[(self.xid + k) % RING] for k in range(count)]
        self.xid = (self.xid + count) % RING
        try:
            self.socket.sendall(b"".join(wanted))
        except OSError:
            return  # the next recv fails too

    def leave(self) -> None:
        """Hang up."""
        self.load.selector.unregister(self.socket)
        self.socket.close()


@dataclass
class Load:
    """All callers, and when they were answered."""

    servers: list[str]
    callers: int
    window: int
    written: int = 0
    selector: selectors.BaseSelector = field(default_factory=selectors.DefaultSelector)
    answers: Counter[int] = field(default_factory=Counter)  # by tenth of a second
    writes: Counter[int] = field(default_factory=Counter)
    started: float = field(default_factory=time.monotonic)
    last_write: float = field(default_factory=time.monotonic)
    rests: list[tuple[float, float]] = field(default_factory=list)  # when writes went on; seconds

    def count(self, is_write: bool) -> None:
        """One answer came."""
        now = time.monotonic()
        bucket = int((now - self.started) / BUCKET_SECONDS)
        self.answers[bucket] += 1
        if is_write:
            self.writes[bucket] += 1
            self.written += 1
            self._end_rest(now)

    def end(self) -> None:
        """Nothing more is asked: a rest that lasts until now counts too."""
        self._end_rest(time.monotonic())

    def _end_rest(self, now: float) -> None:
        if now - self.last_write > BUCKET_SECONDS:
            self.rests.append((now - self.started, now - self.last_write))
        self.last_write = now

    def longest_rest_ms(self, since: float = 0.0, until: float = math.inf) -> int:
        """The longest time without an answer to a write that ended within these seconds."""
        found = [rest for at, rest in self.rests if since <= at < until]
        return round(1000 * max(found, default=0.0))


class Mark(NamedTuple):
    """Something that happened."""

    second: float
    label: str


class BrokenOff(Exception):
    """The run is ending early."""


class Kills:
    """Kills nodes and starts them again, and notes when."""

    def __init__(self, cluster: Cluster, load: Load, seconds_each: float) -> None:
        self._nemesis, self._load, self._seconds = Nemesis(cluster), load, seconds_each
        self._started = time.monotonic()
        self._is_over = threading.Event()
        self.marks: list[Mark] = []

    def break_off(self) -> None:
        """Start nothing any more, from another thread."""
        self._is_over.set()

    def _pause(self) -> None:
        """Let time pass, and more writes be answered than can have been under way."""
        goal = self._load.written + 2 * self._load.window * self._load.callers + WRITES_MIN
        self._is_over.wait(self._seconds)
        is_done = lambda: self._is_over.is_set() or self._load.written >= goal
        wait_until(is_done, PATIENCE, "writes go on")
        if self._is_over.is_set():
            raise BrokenOff

    def run(self) -> None:
        """Inject all faults.

        Raises:
            TimeoutError: a node that was started again does not serve, or writes do not go on.
        """
        self._pause()
        for target in ("a follower", "a follower", "the leader", "two followers", "the leader"):
            self._nemesis.cluster.wait_serving()  # a majority must remain
            self._mark(f"{target} killed")
            with self._nemesis.fault(f"kill {target}"):
                self._pause()
                self._mark("back")
            self._pause()

    def _mark(self, label: str) -> None:
        self.marks.append(Mark(time.monotonic() - self._started, label))


def measure(
    directory: Path, *, nodes: int, callers: int, window: int, seconds_each: float
) -> tuple[Load, list[Mark]]:
    """Kill nodes under load."""
    with Cluster(directory, nodes) as cluster:
        cluster.start()
        client = Client(cluster.leader().client_port)
        client.pipeline([wire.create(b"/graph-%d" % number) for number in range(callers)])
        client.close()
        load = Load(cluster.servers.split(","), callers, window)
        crowd = [Caller(load, number) for number in range(callers)]
        kills = Kills(cluster, load, seconds_each)
        with ThreadPoolExecutor(1) as pool:
            killing = pool.submit(kills.run)
            try:
                while not killing.done():
                    for key, _ in load.selector.select(0.1):
                        key.data.receive()
            finally:
                kills.break_off()
        load.end()
        for caller in crowd:
            caller.leave()
        load.selector.close()
        killing.result()
    return load, kills.marks


def draw(load: Load, marks: list[Mark], title: str, path: Path) -> None:
    """The picture, with no more points than the eye can tell apart."""
    joined = max(1, max(load.answers) // POINTS)
    step = joined * BUCKET_SECONDS
    figure, (place,) = plots.axes(1, 1, 8.5, 3.6)
    for name, counts, style in zip(
        ("all", "writes"), (load.answers, load.writes), plots.STYLES, strict=False
    ):
        begins = range(0, max(load.answers) - joined + 1, joined)
        rates = [sum(counts[k] for k in range(begin, begin + joined)) / step for begin in begins]
        seconds = [begin * BUCKET_SECONDS for begin in begins]
        place.plot(seconds, rates, label=name, **style | {"marker": ""})
    for mark in marks:
        place.axvline(mark.second, color=plots.QUIET, linestyle=":", linewidth=1)
        where = {"xy": (mark.second, 1.01), "xycoords": ("data", "axes fraction")}
        place.annotate(mark.label, **where, rotation=35, fontsize=8)
    place.set(ylim=0, xlabel="seconds", ylabel=title)
    place.yaxis.set_major_formatter("{x:,.0f}")
    place.legend(loc="center left", bbox_to_anchor=(1, 0.5))
    plots.write(figure, path)


def main() -> int:
    made = parser(__doc__)
    made.add_argument("--nodes", type=int, default=5)
    made.add_argument("--callers", type=int, default=25)
    made.add_argument("--window", type=int, default=16, help="outstanding requests of each")
    made.add_argument("--seconds-each", type=float, default=4.0, help="between two events")
    made.add_argument("--svg", type=plots.picture, metavar="FILE")
    args = made.parse_args()
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        load, marks = measure(
            Path(directory),
            nodes=args.nodes,
            callers=args.callers,
            window=args.window,
            seconds_each=args.seconds_each,
        )
    seconds = max(load.answers) * BUCKET_SECONDS
    total = sum(load.answers.values())
    print(f"{total:,} answers in {seconds:.0f} s, {sum(load.writes.values()):,} of them to writes")
    for mark, after in zip(marks, [*marks[1:], Mark(math.inf, "")], strict=True):
        rest_ms = load.longest_rest_ms(mark.second, after.second)
        print(f"{mark.second:6.1f} s  {mark.label:24} writes rested for {rest_ms or '< 100'} ms")
    if args.svg:
        draw(load, marks, "answers per second, 30 % writes", args.svg)
    return 1 if load.longest_rest_ms() > REST_MS_MAX else 0
