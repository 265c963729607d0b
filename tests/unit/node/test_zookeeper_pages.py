"""``/commands`` and ``/metrics/zookeeper``: what tools for ZooKeeper's admin server find here."""

import json
import re
from typing import Any

import pytest

from quorate.node.admin.measures import Measures
from quorate.node.admin.request import AdminRequest
from quorate.node.admin.zookeeper_commands import Sources, answer_command
from quorate.node.admin.zookeeper_metrics import render_for_zookeeper
from quorate.protocol.four_letter import ServerInfo, ServiceStatistics, View
from quorate.protocol.listings import ConnectionRow

SHAPES = {
    "configuration": "client_port data_dir data_log_dir tick_time max_client_cnxns "
    "min_session_timeout max_session_timeout server_id client_port_listen_backlog",
    "connection_stat_reset": "",
    "connections": "connections secure_connections",
    "dirs": "datadir_size logdir_size",
    "dump": "expiry_time_to_session_ids session_id_to_ephemeral_paths",
    "environment": "zookeeper.version host.name",
    "hash": "digests",
    "initial_configuration": "initial_configuration",
    "is_read_only": "read_only",
    "last_snapshot": "timestamp",
    "leader": "is_leader leader_id leader_ip",
    "monitor": "version server_state ephemerals_count num_alive_connections avg_latency "
    "outstanding_requests znode_count watch_count approximate_data_size",
    "observer_connection_stat_reset": "",
    "observers": "synced_observers observers",
    "ruok": "",
    "server_stats": "version read_only server_stats node_count",
    "stat_reset": "",
    "stats": "version read_only server_stats node_count connections secure_connections",
    "system_properties": "",
    "voting_view": "current_config",
    "watch_summary": "num_connections num_paths num_total_watches",
    "watches": "session_id_to_watched_paths",
    "watches_by_path": "path_to_session_ids",
    "zabstate": "myid is_leader client_address voting last_zxid zab_epoch zab_counter zabstate",
}
"""Keys of the answers of ZooKeeper 3.8.0's AdminServer, as it gave them."""

PICTURE = {
    "node_id": 1,
    "leader": 2,
    "cluster": {"1": "10.0.0.1:2281", "2": "[::1]:2281"},
    "voters": [1, 2],
    "learners": [3],
    "members": [{"node_id": 3, "active": True, "lag_entries": 0}],
    "listen": "10.0.0.1:2181",
    "zxid": 31,
    "epoch": 4,
    "commit_index": 40,
}


class Clients:
    """Three of them, who watch a lot."""

    def connections(self) -> Any:
        for port in (1, 2, 3):
            yield ConnectionRow("::1", port, True, port, 10_000, 5, 0, 1, 1, 0, 0, 0)

    def watches_by_path(self) -> Any:
        yield b"/a\n", iter([1, 2])
        yield b"/b", iter([1, 2, 3])

    ephemerals = watches_by_session = list
    watch_summary = staticmethod(lambda: (0, 0, 0))
    digest = staticmethod(lambda: (0, 0))


class Words:
    """The four-letter words of a service that has only figures."""

    def __init__(self, mode: str = "follower", list_max: int = 100) -> None:
        info = ServerInfo(
            mode=mode,
            node_id=1,
            configuration=dict.fromkeys(
                ("clientPort", "tickTime", "maxClientCnxns", "minSessionTimeout"), "7"
            )
            | {"maxSessionTimeout": "9", "dataDir": "/d", "dataLogDir": "/d"},
            environment={"host.name": "here"},
            figures={"cnt_election_time": 3, "quorate_epoch": 4, "cnt_fsynctime": 1},
        )
        statistics = ServiceStatistics(znodes=9, packets_received=5)
        self.view = View(lambda: info, lambda: statistics, Clients(), list_max=list_max)
        self.resets: list[bool] = []


def ask(name: str, words: Words | None = None) -> dict[str, Any]:
    words = words or Words()
    sources = Sources(words.view, words.resets.append, lambda: PICTURE, {}, lambda: (7, 1_700))
    code, kind, body = answer_command(sources, AdminRequest("GET", f"/commands/{name}"))
    assert (code, kind) == (200, "application/json")
    content: dict[str, Any] = json.loads(body)
    return content


@pytest.mark.parametrize("name", sorted(SHAPES))
def test_commands_answer_in_zookeepers_shape(name: str) -> None:
    """The keys that ZooKeeper gives, and at the end what was asked and what went wrong."""
    content = ask(name)
    assert list(content)[-2:] == ["command", "error"]
    assert (content["command"], content["error"]) == (name, None)
    assert set(SHAPES[name].split()) <= set(content)


def test_the_list_of_commands_links_to_each() -> None:
    """What a browser shows at /commands is what there is."""
    sources = Sources(Words().view, print, lambda: PICTURE, {}, lambda: None)
    code, kind, body = answer_command(sources, AdminRequest("GET", "/commands"))
    assert (code, kind) == (200, "text/html;charset=utf-8")
    links = re.findall(r'href="/commands/(\w+)"', body.decode())
    assert set(links) == set(SHAPES) | {"get_trace_mask"}
    assert answer_command(sources, AdminRequest("DELETE", "/commands/stats"))[0] == 405


def test_four_letters_are_enough_and_what_is_unknown_is_reported() -> None:
    """/commands/mntr is /commands/monitor; an error is text, not a code."""
    assert ask("mntr?x=1")["command"] == "monitor"
    assert ask("nosuch") == {"command": "nosuch", "error": "Unknown command: nosuch"}


def test_who_leads_and_who_votes() -> None:
    """From the node's own picture of its cluster."""
    assert ask("leader") | {"leader_id": 2, "leader_ip": "::1"} == ask("leader")
    view = ask("voting_view")["current_config"]
    assert view["1"]["client_address"] == "10.0.0.1:2181"
    assert view["2"]["server_addresses"] == ["[::1]:2281"]
    assert ask("observers")["synced_observers"] == 1


def test_a_node_that_does_not_serve_shows_only_itself() -> None:
    """ZooKeeper's message as the error; settings and health are answered all the same."""
    cut_off = Words(mode="")
    assert "not currently serving" in ask("monitor", cut_off)["error"]
    assert set(ask("monitor", cut_off)) == {"command", "error"}
    assert ask("ruok", cut_off)["error"] is None
    assert ask("zabstate", cut_off)["zabstate"] == "election"


def test_lists_end_somewhere_and_say_so() -> None:
    """A bound for all members of all groups together."""
    assert "cut_after" not in ask("watches_by_path")
    assert ask("watches_by_path")["path_to_session_ids"] == {r"/a\n": [1, 2], "/b": [1, 2, 3]}
    short = ask("watches_by_path", Words(list_max=3))
    assert short["path_to_session_ids"] == {r"/a\n": [1, 2], "/b": [1]}
    assert short["cut_after"] == 3
    assert ask("watches_by_path", Words(list_max=2))["cut_after"] == 2
    assert len(ask("connections", Words(list_max=2))["connections"]) == 2


def test_figures_are_reset() -> None:
    """Those of the server, or those of the connections."""
    words = Words()
    ask("srst", words)
    ask("crst", words)
    assert words.resets == [True, False]


def test_prometheus_finds_the_names_of_zookeepers_guide() -> None:
    """Each name that the alert rules in ZooKeeper's documentation read is there, once."""
    measures = Measures()
    measures.disk_write.observe(0.25)
    page = render_for_zookeeper(Words().view, measures)
    samples = dict(line.split() for line in page.splitlines() if not line.startswith("#"))
    assert len(samples) == len([line for line in page.splitlines() if line[0] != "#"])
    assert {
        *("znode_count", "num_alive_connections", "approximate_data_size", "watch_count"),
        *("election_time_count", "fsynctime_sum", "snapshottime_sum", "avg_latency"),
    } <= set(samples)
    assert (samples["fsynctime_sum"], samples["election_time_count"]) == ("250.0", "3")
    assert not any(name.startswith(("quorate", "zk_")) for name in samples)
    cut_off = render_for_zookeeper(Words(mode="").view, measures)
    assert "znode_count" not in cut_off
    assert "fsynctime_sum" in cut_off


@pytest.mark.parametrize("name", ["is_read_only", "server_stats", "stats"])
def test_commands_show_read_only_mode(name: str) -> None:
    """As ``isro`` does."""
    assert ask(name, Words("read-only"))["read_only"] is True
    assert ask(name)["read_only"] is False
