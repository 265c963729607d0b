"""A follower where nobody waits learns of commits with the next entry, and soon without one."""

import pytest

from quorate.protocol.zookeeper_client import create, set_data
from quorate.service.idle_followers import BUSY_ENTRIES, BUSY_TICKS, FORWARD_MS
from support.server_trio import HANDSHAKE, WALL_MS, Trio


class Writing:
    """One client of node 1, which leads, writes without a pause."""

    def __init__(self) -> None:
        self.sends: list = []
        self.trio = Trio(lambda turn: self.sends.extend(turn.sends))
        (self.client,) = self.trio.connect(1)
        self.leader = self.trio.servers[1]
        self.trio.ask(self.client, create(b"/v", b""))
        self.run(BUSY_TICKS)

    def run(self, ticks: int, writes: int = BUSY_ENTRIES) -> None:
        for _ in range(ticks):
            for _ in range(writes):
                self.write()
            now_ms = self.leader._now_ms + 20
            self.leader.tick(now_ms, WALL_MS + now_ms)
            self.trio.settle()

    def write(self) -> int:
        """Return the number of messages that it took."""
        self.sends.clear()
        self.trio.ask(self.client, set_data(b"/v", b""))
        self.trio.settle()  # for those that have put off applying
        return len(self.sends)

    def behind(self) -> list[int]:
        zxid = self.leader.service.tree.zxid
        return [node for node, each in self.trio.servers.items() if each.service.tree.zxid < zxid]


@pytest.fixture
def writing() -> Writing:
    return Writing()


def test_a_write_in_a_stream_takes_four_messages_instead_of_six(writing: Writing) -> None:
    """The followers learn of the last one at the next quiet tick, and of later ones at once."""
    assert (writing.write(), writing.behind()) == (4, [2, 3])
    writing.run(1, writes=0)
    assert writing.behind() == []
    assert (writing.write(), writing.behind()) == (6, [])


def test_a_follower_with_a_client_learns_of_every_commit_at_once(writing: Writing) -> None:
    """From the one that opens the session, and however long that client only reads."""
    follower = writing.trio.servers[2]
    follower.client_opened(9, "127.0.0.1")
    follower.client_received(9, HANDSHAKE, 0)
    for _ in range(2):
        writing.trio.settle()
    assert len(follower.service.tree.sessions) == 2
    writing.run(FORWARD_MS // 20 + 1)
    assert (writing.write(), writing.behind()) == (5, [3])
