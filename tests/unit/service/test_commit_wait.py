"""What a server withholds after a cut."""

from quorate.lab.mutants import views as mutants
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.integers import header_at
from quorate.protocol.reconciling import Doubt
from quorate.protocol.zookeeper import OpCode
from quorate.service.controls import CommitWaitOver
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from support.mutants import catches
from support.server_trio import HANDSHAKE, WALL_MS, Trio
from support.views import cut_request


def xids_in(turns, connection):
    data = b"".join(data for turn in turns for number, data in turn.writes if number == connection)
    xids = []
    while data:
        size, xid, _ = header_at(data, 0)
        xids.append(xid)
        data = data[4 + size :]
    return xids


def founded_group(turns):
    service = ServiceSettings(group=1, group_servers=("a:1", "b:1"), groups_secret=b"s" * 32)
    trio = Trio(turns.append, settings=ServerSettings(service=service))
    for now_ms in range(3_000, 30_000, 20):
        for server in trio.servers.values():
            server.tick(now_ms, WALL_MS + now_ms)
        trio.settle()
        if all(server.is_serving() for server in trio.servers.values()):
            for server in trio.servers.values():  # as its supervisor would
                server.service.tree.state.group.trust.reset(Doubt.NONE)
            return trio
    raise AssertionError("the group was not founded")


@catches(mutants.no_wait_after_cut)
def test_only_the_answer_to_a_cut_leaves_during_its_wait():
    """Later replies of the same entry, events, reads and handshakes wait on every node."""
    turns = []
    trio = founded_group(turns)
    (first, cutter), (second, watcher), (third, _) = trio.connect(3)
    trio.ask((second, watcher), wire.get(OpCode.EXISTS, b"/a", watch=True))
    turns.clear()
    requests = [wire.create(b"/b", b""), cut_request(1, 7), wire.create(b"/a", b"")]
    first.client_received(cutter, b"".join(part.frame(n) for n, part in enumerate(requests, 1)), 0)
    trio.settle()
    third.client_opened(99, "127.0.0.1")
    third.client_received(99, HANDSHAKE, 0)
    trio.settle()  # its entry also tells the followers of the commit
    trio.ask((second, watcher), wire.get(OpCode.GET_DATA, b"/a", watch=False))
    assert [xids_in(turns, each) for each in (cutter, watcher, 99)] == [[1, 2], [], []]
    assert [turn.commit_wait_ms for turn in turns if turn.commit_wait_ms] == [7, 7, 7]
    assert all(b"/a" in server.service.tree.znodes for server in trio.servers.values())
    for server in trio.servers.values():
        server.control(CommitWaitOver())
        turns.append(server.take())
    assert [xids_in(turns, each) for each in (cutter, watcher)] == [[1, 2, 3], [-1, 1]]
    assert len(xids_in(turns, 99)) == 1
