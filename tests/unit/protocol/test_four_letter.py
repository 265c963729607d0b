"""Four-letter words: what agents read in the answers, and how long those may get."""

import re
import time

import pytest

from quorate.protocol.four_letter import (
    ALLOWED_WORDS,
    NOT_SERVING,
    WORDS,
    ServerInfo,
    ServiceStatistics,
    View,
    answer_word,
)
from quorate.protocol.listings import (
    PATH_CHARACTERS_MAX,
    ConnectionRow,
    WatchSummary,
    path_text,
)

INFO = ServerInfo(
    mode="leader",
    node_id=2,
    peers=2,
    peers_synced=1,
    clock_offset_ms=1_000_000,
    configuration={"clientPort": "2181"},
    environment={"host.name": "here"},
    figures={"cnt_fsynctime": 3},
)
STATISTICS = ServiceStatistics(
    connections=2,
    sessions=2,
    packets_received=7,
    packets_received_before=2,
    zxid=0x1F,
    znodes=9,
    latency_sum_ms=3,
    latency_count=2,
)


class Some:
    """Two clients, one of them without a session yet, and what they have."""

    def connections(self):
        yield ConnectionRow("10.0.0.1", 4711, True, 0x2F, 10_000, 500, 1, 11, 10, 0, 5, 21)
        yield ConnectionRow("::1", 4712, False, 0, 0, 600, 0, 1, 0, 0, 0, 0)

    def sessions(self):
        yield 0x2F, 10_000
        yield 0x30, 4_000

    def ephemerals(self):
        yield 0x2F, [b"/a", b"/b"]

    def watches_by_session(self):
        yield 0x2F, [b"/a", b"/no"]

    def watches_by_path(self):
        yield b"/a", [0x2F, 0x30]

    def watch_summary(self):
        return WatchSummary(1, 2, 3)

    def digest(self):
        return 0x1F, 0xABC


def view(info=INFO, held=None, list_max=100, allowed=WORDS - {b"kill"}):
    return View(lambda: info, lambda: STATISTICS, held or Some(), allowed, list_max)


def ask(word, **kwargs):
    return answer_word(word, view(**kwargs)).decode()


def test_envi_names_a_version_that_kazoo_understands():
    """kazoo wants digits and dots first."""
    lines = dict(line.split("=", 1) for line in ask(b"envi").splitlines() if "=" in line)
    digits = re.compile(r"([\d\.]*).*", re.DOTALL).match(lines["zookeeper.version"]).group(1)
    assert tuple(map(int, digits.split("."))) == (3, 8, 0)
    assert lines["host.name"] == "here"


def test_kazoo_itself_reads_our_version():
    """The client's own parser, run on our answer."""
    from kazoo.client import KazooClient

    client = KazooClient()
    client.command = lambda _word: ask(b"envi")
    assert client.server_version() == (3, 8, 0)


def test_srvr_has_the_lines_that_agents_look_for():
    """Mode, Zxid, counters and latency under ZooKeeper's names, in its order."""
    lines = ask(b"srvr").splitlines()
    assert lines[0].startswith("Zookeeper version: 3.8.0-quorate-")
    assert lines[1:] == [
        "Latency min/avg/max: 0/2/0",
        "Received: 5",
        "Sent: 0",
        "Connections: 2",
        "Outstanding: 0",
        "Zxid: 0x1f",
        "Mode: leader",
        "Node count: 9",
    ]


def test_stat_lists_clients_as_zktop_takes_them_apart():
    """Host, port and counters of each client, an empty line, then figures with one colon each."""
    _, clients, *lines = ask(b"stat").splitlines()
    assert clients == "Clients:"
    first, second, empty, *figures = lines
    assert first == " /10.0.0.1:4711[1](queued=1,recved=11,sent=10)"
    assert second == " /::1:4712[0](queued=0,recved=1,sent=0)"
    assert empty == ""
    assert all(line.count(":") == 1 for line in figures)
    cut = ask(b"stat", list_max=1).splitlines()
    assert cut[2:4] == [first, ""]
    assert cut[-1] == "Clients not shown: 1"


def test_mntr_is_what_agents_read():
    """Telegraf gives up at a line without zk_; others split at the tab."""
    answer = ask(b"mntr")
    figures = dict(line.split("\t") for line in answer.splitlines())
    assert all(re.match(r"zk_(\w+)\s+([\w\.\-]+)", line) for line in answer.splitlines())
    assert answer.startswith("zk_version\t")
    assert figures["zk_server_state"] == "leader"
    assert figures["zk_synced_followers"] == "1"
    assert figures["zk_cnt_fsynctime"] == "3"
    assert figures["zk_packets_received"] == "5"  # since the last srst
    assert "zk_synced_followers" not in ask(b"mntr", info=ServerInfo(mode="follower"))


def test_lists_have_zookeepers_layout():
    """As ZooKeeper 3.8 printed them for the same clients."""
    cons = ask(b"cons").splitlines()
    first = (
        " /10.0.0.1:4711[1](queued=1,recved=11,sent=10,sid=0x2f,lop=NA,est=1000500,to=10000,"
        "lcxid=0x0,lzxid=0xffffffffffffffff,lresp=0,llat=0,minlat=0,avglat=5,maxlat=21)"
    )
    assert cons == [
        first,
        " /::1:4712[0](queued=0,recved=1,sent=0)",
        "",
    ]
    assert ask(b"wchs") == "1 connections watching 2 paths\nTotal watches:3\n"
    assert ask(b"wchc") == "0x2f\n\t/a\n\t/no\n\n"
    assert ask(b"wchp") == "/a\n\t0x2f\n\t0x30\n\n"
    assert ask(b"dump") == (
        "SessionTracker dump:\nGlobal Sessions(2):\n0x2f\t10000ms\n0x30\t4000ms\n"
        "ephemeral nodes dump:\nSessions with Ephemerals (1):\n0x2f:\n\t/a\n\t/b\n"
        "Connections dump:\nConnections Sets (1)/(2):\n2 are open:\n"
        "\tip: /10.0.0.1:4711 sessionId: 0x2f\n\tip: /::1:4712 sessionId: 0x0\n"
    )
    assert ask(b"hash") == "1f: abc\n"


class Endless(Some):
    """More watches than anybody could list."""

    def watches_by_path(self):
        number = 0
        while True:
            number += 1
            yield b"/%d" % number, [1]


def test_lists_are_cut_and_say_so():
    """However much there is, only what is shown is looked at."""
    lines = ask(b"wchp", held=Endless(), list_max=4).splitlines()
    assert lines[:4] == ["/1", "\t0x1", "/2", "\t0x1"]
    assert lines[4] == "... there is more: only 4 lines are shown (--list-max)"


def test_a_path_is_one_line_of_bounded_length():
    """Watches may be set on any bytes; they must not forge lines or fill the answer."""
    assert path_text("/grün".encode()) == "/grün"
    assert path_text(b"/a\n0x1") == r"/a\n0x1"
    assert path_text(b"/\xff") == r"/\xff"
    assert len(path_text(b"/" + b"x" * 1_000_000)) == PATH_CHARACTERS_MAX + 3


@pytest.mark.parametrize("word", [b"srvr", b"stat", b"mntr", b"cons", b"dump", b"wchs", b"hash"])
def test_a_node_without_a_leader_says_so(word):
    """ZooKeeper's words, and no figures."""
    assert answer_word(word, view(ServerInfo())) == NOT_SERVING


@pytest.mark.parametrize("word", sorted(WORDS))
def test_words_that_show_much_or_change_something_are_refused_unless_allowed(word):
    """Every word gets some answer; a refusal names the setting that allows it. kill never is."""
    by_default = answer_word(word, view(ServerInfo(), allowed=ALLOWED_WORDS))
    is_refused = b"is not executed because it is not in the whitelist.\n" in by_default
    assert is_refused == (
        word in {b"cons", b"dump", b"wchc", b"wchp"} | {b"crst", b"srst"} | {b"stmk", b"kill"}
    )
    assert (b"four_letter_words" in by_default) == (is_refused and word != b"kill")
    allowed = answer_word(word, view(allowed=WORDS - {b"kill"}))
    assert allowed
    assert (b"whitelist" in allowed) == (word == b"kill")


def test_conf_isro_and_ruok():
    """Settings as name=value, then the members; read-only never, but not yet, maybe."""
    assert ask(b"conf") == "clientPort=2181\nserverId=2\n"
    members = ServerInfo(node_id=1, members=("server.1=a:1:participant",))
    assert ask(b"conf", info=members) == "serverId=1\nmembership: \nserver.1=a:1:participant\n"
    assert (ask(b"isro"), ask(b"isro", info=ServerInfo())) == ("rw", "null")
    assert ask(b"isro", info=ServerInfo(mode="read-only")) == "ro"
    assert ask(b"ruok") == "imok"


def test_the_version_line_has_a_date_that_go_zookeeper_reads():
    """Without one its parser rejects all of srvr."""
    found = re.match(r"Zookeeper version: [A-Za-z0-9.-]+, built on (.{20})\n", ask(b"srvr"))
    assert time.strptime(found[1], "%m/%d/%Y %H:%M UTC")
