"""Work that cannot be divided sends pulses, and so costs no leader."""

from struct import pack

import pytest

from quorate.consensus.engine import WasBusy
from quorate.consensus.raft import busy, engine
from quorate.protocol.zookeeper import MULTI_END, AddWatchMode, OpCode
from support.mutants import catches
from support.server_trio import WALL_MS, Trio

COUNT = 50


def sends_no_pulses(patches):
    patches.put(busy, "pulses", lambda _: [])


def blames_its_peers(patches):
    patches.put(engine, "_ON_EVENT", {**engine._ON_EVENT, WasBusy: lambda *_: None})


def excuses_for_ever(patches):
    patches.put(busy, "EXCUSED_TURNS", 1_000)


class TimedTrio(Trio):
    """Node 1 leads."""

    def __init__(self):
        super().__init__()
        self.now_ms = self.servers[1].replica.engine.state.now_ms + 100  # a heartbeat is due
        self.run(300)

    def tick(self, node):
        self.servers[node].tick(self.now_ms, WALL_MS + self.now_ms)

    def run(self, duration_ms):
        for _ in range(duration_ms // 50):
            self.now_ms += 50
            for node in self.servers:
                self.tick(node)
            self.settle()

    def work(self, nodes, duration_ms):
        """These nodes only pulse. Then they tick twice before they hear anybody."""
        for _ in range(duration_ms // 50):
            self.now_ms += 50
            for node, server in self.servers.items():
                if node not in nodes:
                    self.tick(node)
                sends = server.replica.pulses() if node in nodes else server.take().sends
                for peer, channel, payload in sends:
                    if peer not in nodes:
                        self.servers[peer].peer_received(node, channel, payload)
        for node in nodes:
            self.servers[node].control(WasBusy(duration_ms - 50))
            self.tick(node)
            self.tick(node)

    def leaders(self):
        return [server.replica.engine.statistics().leader for server in self.servers.values()]


@catches(sends_no_pulses, blames_its_peers)
def test_the_leader_stays_whoever_is_busy():
    """No node forgets it, even for a moment."""
    trio = TimedTrio()
    for nodes in ([1], [2], [1, 2], [2, 3], [1, 2, 3]):
        trio.work(nodes, 3_000)
        assert trio.leaders() == [1, 1, 1]
        trio.run(300)


@catches(excuses_for_ever)
def test_nodes_that_are_always_busy_still_notice_silence():
    """Three long turns of each silence are excused, and no more."""
    trio = TimedTrio()
    for _ in range(2):
        trio.run(300)
        for _ in range(3):
            trio.work([1, 2, 3], 3_000)
        assert trio.leaders() == [1, 1, 1]
    trio.work([1, 2, 3], 3_000)
    assert trio.leaders() == [0, 0, 0]


def test_a_pulse_confirms_no_read():
    """It does not show that its sender still followed after the read had arrived."""
    trio = TimedTrio()
    leader = trio.servers[1]
    token = leader.ask_read_barrier()
    trio.work([2, 3], 500)
    assert leader.service.barriers.is_waiting(token)


@pytest.mark.parametrize("kind", ["multi", "multi_read", "watches", "events", "reads", "close"])
def test_each_step_of_long_work_pulses(make_cluster, frames, kind):
    """The parts of a multi do so when they are parsed, and when they are applied."""
    cluster, paths = make_cluster(turn_work_max=1), [b"/%d" % n for n in range(COUNT)]
    client, pulses = cluster.connected(), []
    client.ask(b"".join(frames.create(1, path, flags=1) for path in paths))
    if kind == "events":
        client.ask(frames.on_watches(1, OpCode.ADD_WATCH, b"/", AddWatchMode.PERSISTENT_RECURSIVE))
    get, put = frames.get(1, b"/0"), frames.set(1, b"/0", b"")

    def joined(opcode, frame):
        part = frame[8:12] + pack(">?i", False, -1) + frame[12:]
        return frames.request(1, opcode, part * COUNT + MULTI_END)

    request, steps = {
        "multi": (joined(OpCode.MULTI, put), 2),
        "multi_read": (joined(OpCode.MULTI_READ, get), 1),
        "watches": (frames.set_watches(0, exists=paths), 1),
        "events": (put * COUNT, 1),
        "reads": (put + get * COUNT + put, 2),
        "close": (frames.close(1), 1),
    }[kind]
    cluster.service().tree.state.work.on_pulse = lambda: pulses.append(None)
    assert client.ask(request)
    assert len(pulses) >= steps * COUNT
