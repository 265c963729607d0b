"""A recorded server replays exactly, without its clients' passwords."""

import os
import random
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.client.core.access import set_policy
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Recovered
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.access import Policy
from quorate.protocol.extensions import OWN_SUPERVISOR
from quorate.protocol.jute import encode_buffer
from quorate.protocol.sasl import secrets_of
from quorate.protocol.zookeeper import OpCode
from quorate.recording import tape
from quorate.recording.checkpoint import Source
from quorate.recording.credentials import CredentialFilter, without_credentials
from quorate.recording.recorded_server import RecordedServer
from quorate.recording.replay import Diverged, Player, Step
from quorate.service.controls import UsersRemoved
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.service.settings import ServiceSettings
from support.sasl_client import SaslClient
from support.server_trio import HANDSHAKE

QUERIES = (
    *("configuration", "health", "incarnation_of", "is_idle", "is_quiet", "is_serving", "mode"),
    *("can_commit", "progress", "status", "why_not_level", "why_not_ready", "why_not_serving"),
    *("has_calls_to_replay", "has_left_environment", "has_supervisor_work", "pending"),
    "group_report",
)
"""Methods of the server that change nothing."""


class Recorded:
    """A cluster of one that is recorded, with a checkpoint after each chunk of its client."""

    def __init__(self, **settings):
        service = ServiceSettings(super_digest="super:hash-of-root", **settings)
        self.source = Source(
            node_id=1,
            incarnation=1,
            configuration=Configuration.of((1,)),
            recovered=Recovered(),
            restore=lambda _: (),
            settings=ServerSettings(service=service),
            draw=random.randrange,
            random_bytes=os.urandom,
            now_ms=0,
            wall_ms=0,
        )
        self.server, self.source.tape.is_on = self.source.server, True
        self.server.service.authenticator.find_user = lambda user: secrets_of(user, "sesame")
        self.parts = []  # records, and the checkpoint after them
        self.checkpoint()
        self.server.tick(2_000, 2_000)
        self.settle()
        self.server.client_opened(1, "127.0.0.1")

    def checkpoint(self):
        chunks = []
        self.source.write_checkpoint(chunks.append)
        self.parts.append((self.source.tape.take(), b"".join(chunks)))

    def send(self, *chunks):
        for chunk in chunks:
            self.server.client_received(1, chunk, 0)
            self.checkpoint()
        return self.settle()

    def settle(self):
        replies = b""
        for _ in range(10):
            turn = self.server.take()
            replies += b"".join(data for _, data in turn.writes)
            for step in turn.persists:
                self.server.persisted(step.sequence)
            self.server.end_commit_delay(turn.propose_soon)
        self.checkpoint()
        return replies


def play(parts):
    player = Player(parts[0][1])
    for records, checkpoint in parts[1:]:
        for step in player.read(tape.read_records(records)):
            player.run(step)
        player.compare(checkpoint)
    return player


def test_every_input_is_recorded():
    """A new public method of the server needs an override in RecordedServer, or is a query."""
    public = {name for name in vars(CoordinationServer) if not name.startswith("_")}
    assert public - set(vars(RecordedServer)) == set(QUERIES)


def test_queries_change_nothing():
    """The methods that are not recorded leave every field as it was."""
    node = Recorded()
    node.send(HANDSHAKE + zk.create(b"/a", b"x").frame(1))
    for name in QUERIES:
        getattr(node.server, name)(*{"incarnation_of": [9], "why_not_level": [0, ""]}.get(name, []))
    node.checkpoint()
    assert node.parts[-1] == (b"", node.parts[-2][1])


@pytest.mark.long
def test_credentials_are_left_out():
    """Logins replay from any checkpoint, though no record or checkpoint has their secrets."""
    node, login = Recorded(), zk.auth("digest", b"ann:swordfish!").frame(-4)
    node.send(HANDSHAKE + login)  # held behind the handshake
    node.send(login[:-1], login[-1:])  # incomplete, then pending
    challenge = node.send(zk.Part(OpCode.SASL, encode_buffer(b"")).frame(1))
    response = SaslClient(b"bob", b"sesame").respond(challenge)
    assert b"rspauth" in node.send(zk.Part(OpCode.SASL, encode_buffer(response)).frame(2))
    everything = b"".join(data for part in node.parts for data in part)
    for secret in (b"swordfish", b"hash-of-root", response[-32:], *secrets_of("bob", "sesame")):
        assert secret not in everything
    for first in range(len(node.parts)):
        (session,) = play(node.parts[first:]).server.service.tree.sessions.values()
        assert [scheme for scheme, _ in session.identities] == ["ip", "digest", "sasl"]


@pytest.mark.long
def test_the_secret_of_the_groups_is_left_out():
    """The founding and a supervisor's login replay from any checkpoint without it."""
    node = Recorded(group=1, group_servers=("a:1", "b:1"), groups_secret=b"swordfish!")
    for now_ms in range(2_100, 3_000, 100):
        node.server.tick(now_ms, now_ms)
        node.settle()
    # A first group gives no other session until it has heard from the others.
    handshake = HANDSHAKE.replace(encode_buffer(bytes(16)), encode_buffer(OWN_SUPERVISOR))
    node.send(handshake + zk.auth("supervisor", b"swordfish!").frame(-4))
    assert b"swordfish" not in b"".join(data for part in node.parts for data in part)
    assert "swordfish" not in repr(node.server.settings)
    for first in range(len(node.parts)):
        tree = play(node.parts[first:]).server.service.tree
        assert tree.digest() == node.server.service.tree.digest()
        assert [session.identities[-1] for session in tree.sessions.values()] == [
            ("supervisor", "")
        ]


@given(
    st.lists(
        st.tuples(
            st.sampled_from([5, 100, 102]), st.integers(0, 30) | st.sampled_from([300, 70_000])
        ),
        max_size=6,
    ),
    st.sets(st.integers(1, 200)) | st.just(range(1, 300)),
)
def test_filter_in_any_chunks(requests, cuts):
    """The filter zeroes the payloads of logins and nothing else, wherever chunks end."""
    frames = [zk.Part(opcode, b"x" * size).frame(1) for opcode, size in requests]
    handshake = HANDSHAKE[:11] + bytes([OpCode.AUTH]) + HANDSHAKE[12:]  # in its last zxid
    stream, connection = handshake + b"".join(frames), CredentialFilter()
    found = b"".join(connection.filter(stream[a:b]) for a, b in pairwise([0, *sorted(cuts), None]))
    assert found == handshake + b"".join(map(without_credentials, frames))


def test_each_check_can_fail():
    """A changed reply, a change behind the recording's back and a wrong digest are all found."""
    node = Recorded()
    node.send(HANDSHAKE)
    node.send(zk.create(b"/path-a", b"").frame(1))
    with pytest.raises(Diverged, match="messages or replies"):
        play([[data.replace(b"path-a", b"path-b") for data in part] for part in node.parts])
    with pytest.raises(Diverged, match="digest"):
        play(node.parts).run(Step(0, "stop", (node.server.replica.applied_index, 1, "")))
    node.server.service.connections.counters.refused += 1
    node.checkpoint()
    with pytest.raises(Diverged, match=r"counters\.refused differs"):
        play(node.parts)


def test_tape_is_bounded():
    """A tape that overflows keeps nothing, so that no later record follows a gap."""
    full, chunk = tape.Tape(), bytes(1 << 20)
    full.is_on = True
    for _ in range(tape.BUFFER_BYTES_MAX // len(chunk) + 2):
        full.add(tape.CLIENT, 1, 0, chunk)
    assert (full.is_on, full.take()) == (False, b"")


@pytest.mark.long
def test_users_that_come_and_go_replay():
    """A stored user and one of the file log in, and the removal closes their connection."""
    node = Recorded(superusers=(("sasl", "bob"),))

    def log_in(user, password):
        challenge = node.send(zk.Part(OpCode.SASL, encode_buffer(b"")).frame(1))
        response = SaslClient(user, password).respond(challenge)
        assert b"rspauth" in node.send(zk.Part(OpCode.SASL, encode_buffer(response)).frame(2))

    for now_ms in range(3_000, 9_000, 1_000):  # until the feature level has risen
        node.server.tick(now_ms, now_ms)
        node.settle()
    node.send(HANDSHAKE)
    log_in(b"bob", b"sesame")
    request = set_policy(Policy(1, True, {"ann": [secrets_of("ann", "hers")]}, [], {}), 0)
    node.send(zk.Part(request.opcode, request.body).frame(3))
    log_in(b"ann", b"hers")
    node.server.control(UsersRemoved(("bob",)))
    node.settle()
    for first in (0, -2):
        assert not play(node.parts[first:]).server.service.connections.clients


def test_credentials_that_wait_unparsed_are_left_out():
    """A checkpoint follows the frames from what the parser holds into the chunks behind it."""
    node, login = Recorded(turn_work_max=1), zk.auth("digest", b"ann:swordfish!").frame(-4)
    node.send(HANDSHAKE)
    (client,) = node.server.service.connections.clients.values()
    for chunk in (login + login[:6], login[6:] + login):
        node.server.client_received(client.number, chunk, 0)
    assert client.unparsed
    image = []
    node.source.write_checkpoint(image.append)
    assert b"swordfish" not in b"".join(image)
