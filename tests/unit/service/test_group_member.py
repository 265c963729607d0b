"""Whole servers as a group: founding, settings that do not fit, status, work for supervisors."""

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import TransactionId, encode_id
from quorate.protocol.reconciling import Doubt
from quorate.protocol.zookeeper import OpCode
from quorate.replication.turn import ReplicaSettings
from quorate.service.batch import Found
from quorate.service.groups.member import GroupMember, namespace_of
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from support.server_trio import WALL_MS, Trio

SECRET = b"what the supervisors know"


class Servers(Trio):
    """Three servers of one of two groups, whose time passes on demand."""

    is_confirmed = True

    def __init__(self, group=2, **replica):
        service = ServiceSettings(group=group, group_servers=("a:1", "b:1"), groups_secret=SECRET)
        settings = ServerSettings(replica=ReplicaSettings(**replica), service=service)
        super().__init__(settings=settings)
        self.now_ms = 3_000
        self.first = self.servers[self.leader()]

    def pass_ms(self, duration_ms):
        for _ in range(duration_ms // 20):
            self.now_ms += 20
            for server in self.servers.values():
                server.tick(self.now_ms, WALL_MS + self.now_ms)
            self.settle()
            for server in self.servers.values() if self.is_confirmed else ():
                if group := server.service.tree.state.group:
                    group.trust.reset(Doubt.NONE)  # as its supervisor would

    def prepare(self, *parts, number=9):
        (client,) = self.connect(1)
        body = (
            encode_id(TransactionId(3 - self.first.settings.service.group, 7, number))
            + wire.multi(parts).body
        )
        self.ask(client, wire.Part(OpCode.PREPARE, body))


def test_a_group_serves_once_its_leader_has_founded_it(monkeypatch):
    """Until then it gives no session, and says why."""
    monkeypatch.setattr(GroupMember, "founding", lambda *_: None)
    servers = Servers()
    servers.pass_ms(1_500)
    servers.connect(3)
    servers.pass_ms(100)
    for server in servers.servers.values():
        assert not server.is_serving()
        assert "group 2 is not founded yet" in server.health()["why_not_serving"]
        assert server.health()["group"]["founded"] is False
        assert not server.service.tree.sessions
    monkeypatch.undo()
    servers.pass_ms(2_500)
    servers.connect(3)
    servers.pass_ms(100)
    for server in servers.servers.values():
        group = server.service.tree.state.group
        assert (group.number, group.shards.groups, group.namespace) == (
            2,
            [1, 2],
            namespace_of(SECRET),
        )
        assert server.is_serving()
        assert len(server.service.tree.sessions) == 3


def test_a_node_whose_settings_contradict_its_tree_says_so(monkeypatch):
    """It is not ready, and a later founding changes nothing."""
    monkeypatch.setattr(GroupMember, "founding", lambda *_: None)
    servers = Servers()
    for number in (1, 2):
        servers.first.service.submissions.add_run(Found(number, 2, b"ours"))
    servers.pass_ms(200)
    for server in servers.servers.values():
        assert server.why_not_serving() == (
            "this cluster is group 1, but the settings make it group 2"
        )


def test_a_single_cluster_has_no_group_in_its_status():
    """Nor has it work for supervisors."""
    trio = Trio()
    server = trio.servers[trio.leader()]
    assert "group" not in server.status()
    assert not server.has_supervisor_work()
    assert not any(server.pending())


def test_a_transaction_becomes_overdue_on_an_idle_leader():
    """Only the leader has work then, and every node's status shows the transaction."""
    servers = Servers()
    servers.pass_ms(1_500)
    servers.prepare()
    servers.pass_ms(900)
    assert not servers.first.has_supervisor_work()
    servers.pass_ms(200)
    for server in servers.servers.values():
        assert server.has_supervisor_work() == (server is servers.first)
        (shown,) = server.status()["group"]["transactions"]
        assert (shown["home"], shown["number"], shown["state"]) == (1, 9, "prepared")
    assert servers.first.pending().transactions[0].age_ms >= 1_000


def test_what_is_prepared_counts_towards_the_cap_on_data():
    """Of two prepares that each fit, the second is refused."""
    servers = Servers(group=1, data_bytes_max=100_000)
    servers.pass_ms(1_500)
    for number in (1, 2):
        servers.prepare(wire.create(b"/large", bytes(60_000)), number=number)
        servers.pass_ms(40)
        assert servers.first.health()["writes_over_data_max"] == number - 1


def test_status_denies_serving_as_soon_as_the_group_refuses_sessions():
    """It does not wait for the next tick."""
    servers = Servers()
    servers.pass_ms(2_500)
    assert servers.first.health()["serving"]
    servers.first.service.tree.state.group.namespace = b""  # it has learnt of its lone restore
    health = servers.first.health()
    assert not health["serving"]
    assert "restored alone" in health["why_not_serving"]


def test_a_new_group_that_waits_for_the_others_becomes_ready_without_serving():
    """A deployment may start the next group only then."""
    servers = Servers()
    servers.is_confirmed = False
    servers.pass_ms(2_000)
    assert "group 2 is new" in servers.first.why_not_ready()
    servers.pass_ms(10_000)
    servers.connect(1)
    assert not servers.first.why_not_ready()
    assert "group 2 is new" in servers.first.health()["why_not_serving"]
    assert not servers.first.service.tree.sessions
