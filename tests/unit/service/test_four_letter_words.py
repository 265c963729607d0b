"""Four-letter words on a node with clients: what is listed is what is there."""

import pytest

import quorate.tree.store.digest as digest_module
from quorate.protocol.four_letter import ALLOWED_WORDS, WORDS, ServerInfo

EVERY_WORD = WORDS - {b"kill"}


@pytest.fixture
def open_cluster(make_cluster):
    """A node that answers every word."""
    cluster = make_cluster(words=EVERY_WORD)
    cluster.service().words.view.info = lambda: ServerInfo(mode="leader", node_id=1)
    return cluster


def ask(cluster, word):
    client = cluster.client(address="10.0.0.9")
    client.send(word)
    cluster.flush()
    assert client.closed
    return client.received.decode()


def test_watches_are_listed_once_for_each_path(open_cluster, frames):
    """However many ways there are to watch a path, it is named once, with everybody there."""
    first, second = open_cluster.connected(), open_cluster.connected()
    first.ask(frames.create(1, b"/a"))
    first.ask(frames.get(2, b"/a", watch=True) + frames.children(3, b"/a", watch=True))
    first.ask(frames.exists(4, b"/no", watch=True))
    second.ask(frames.children(1, b"/a", watch=True) + frames.on_watches(2, 106, b"/", 1))
    one, two = first.session_id, second.session_id
    assert ask(open_cluster, b"wchc") == f"0x{one:x}\n\t/a\n\t/no\n0x{two:x}\n\t/a\n\t/\n\n"
    assert ask(open_cluster, b"wchp") == (
        f"/a\n\t0x{one:x}\n\t0x{two:x}\n/no\n\t0x{one:x}\n/\n\t0x{two:x}\n\n"
    )
    assert ask(open_cluster, b"wchs").endswith("Total watches:5\n")
    first.hang_up()
    assert ask(open_cluster, b"wchc") == f"0x{two:x}\n\t/a\n\t/\n\n"


def test_dump_shows_sessions_and_their_ephemerals(open_cluster, frames):
    """Sessions of all nodes, what they own, and the connections of this one."""
    client = open_cluster.connected()
    client.ask(frames.create(1, b"/b", flags=1) + frames.create(2, b"/a", flags=1))
    answer = ask(open_cluster, b"dump")
    number = f"0x{client.session_id:x}"
    assert f"Global Sessions(1):\n{number}\t10000ms\n" in answer
    assert f"Sessions with Ephemerals (1):\n{number}:\n\t/a\n\t/b\n" in answer
    assert f"\tip: /10.0.0.1:0 sessionId: {number}\n" in answer


def test_hash_waits_for_no_large_snapshot(open_cluster, frames, monkeypatch):
    """Whoever asks too early is told so: hashing all at once would hold everybody up."""
    monkeypatch.setattr(digest_module, "SLICE_ZNODES", 5)
    client, service = open_cluster.connected(), open_cluster.service()
    for number in range(10):
        client.ask(frames.create(number, b"/%d" % number))
    service.state_machine.restore(list(service.state_machine.snapshot()))
    assert "ask again" in ask(open_cluster, b"hash")
    assert service.tree.is_digest_behind
    while service.tree.is_digest_behind:
        service.tick(open_cluster.now_ms)
    assert ask(open_cluster, b"hash") == f"{service.tree.zxid:x}: {service.tree.digest():x}\n"


def test_counters_of_connections_and_of_the_server_are_reset_apart(open_cluster, frames):
    """crst forgets what connections counted, srst what the server did; metrics never fall."""
    client = open_cluster.connected()
    client.ask(frames.create(1, b"/a") + frames.get(2, b"/a"))
    assert "recved=2,sent=3,sid=" in ask(open_cluster, b"cons")  # the handshake is answered, too
    before = open_cluster.service().statistics()
    assert ask(open_cluster, b"crst") == "Connection stats reset.\n"
    assert "recved=0,sent=0,sid=" in ask(open_cluster, b"cons")
    received = int(ask(open_cluster, b"srvr").partition("Received: ")[2].split()[0])
    assert received >= before.packets_received
    assert ask(open_cluster, b"srst") == "Server stats reset.\n"
    assert int(ask(open_cluster, b"srvr").partition("Received: ")[2].split()[0]) <= 2
    assert open_cluster.service().statistics().packets_received > received


def test_a_reset_that_is_refused_resets_nothing(make_cluster, frames):
    """By default nobody can make an operator's figures disappear."""
    cluster = make_cluster(words=ALLOWED_WORDS)
    client = cluster.connected()
    client.ask(frames.get(1, b"/"))
    assert "whitelist" in ask(cluster, b"crst")
    assert "whitelist" in ask(cluster, b"srst")
    assert next(cluster.service().words.view.held.connections()).received == 1
    assert cluster.service().statistics().packets_received_before == 0


def test_every_word_is_short_on_a_node_with_many_clients(make_cluster, frames):
    """A thousand connections with watches: an answer shows some of them, and says so."""
    cluster = make_cluster(words=EVERY_WORD, list_max=50)
    cluster.service().words.view.info = lambda: ServerInfo(mode="leader", node_id=1)
    for number in range(1_000):
        path = b"/%d" % number
        client = cluster.client()
        client.send(frames.connect() + frames.create(1, path, flags=1))
        client.send(frames.exists(2, path, watch=True) + frames.exists(3, b"/no", watch=True))
    cluster.run()
    answers = {word: ask(cluster, word).splitlines() for word in sorted(EVERY_WORD)}
    assert max(map(len, answers.values())) <= 3 * 51 + 20
    for word in (b"cons", b"dump", b"wchc", b"wchp"):
        assert any("there is more" in line for line in answers[word])
    assert "Clients not shown: 951" in answers[b"stat"]


def test_cons_has_only_lines_that_go_zookeeper_reads(open_cluster):
    """Its parser needs an IPv4 address and every field, in this order, on every line."""
    open_cluster.client(address="::ffff:10.0.0.1").connect()
    (line,) = ask(open_cluster, b"cons").strip("\n").splitlines()
    head, _, fields = line.partition("(")
    assert head == " /10.0.0.1:0[1]"
    assert " ".join(field.partition("=")[0] for field in fields.split(",")) == (
        "queued recved sent sid lop est to lcxid lzxid lresp llat minlat avglat maxlat"
    )
