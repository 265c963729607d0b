"""What clients show besides a digest: SASL, certificates, addresses; and what they must show."""

from struct import pack, unpack_from

import pytest

from quorate.protocol.sasl import secrets_of
from quorate.service.access.authenticator import IDENTITIES_MAX, plain_address
from support.sasl_client import SaslClient

USERS = {name: secrets_of(name, "secret") for name in ("bob", "eve", "admin")}
ANNA = "CN=anna,O=Example\\, Inc."
OK, AUTH_FAILED, NO_AUTH, REQUIRED = 0, -115, -102, -124


def acl(scheme, id_, permissions=31):
    return pack(">iii", 1, permissions, len(scheme)) + scheme + pack(">i", len(id_)) + id_


@pytest.fixture
def make(make_cluster):
    """A cluster whose first node knows SASL users; the second one knows none."""

    def make(**settings):
        cluster = make_cluster(nodes=2, **settings)
        cluster.service(1).authenticator.find_user = USERS.get
        return cluster

    return make


def token(frames, xid, data):
    return frames.request(xid, 102, pack(">i", len(data)) + data)


def log_in(client, frames, user=b"bob", password=b"secret"):
    """Go through an exchange; give the replies to its last request."""
    (challenge,) = client.ask(token(frames, 1, b""))
    assert (challenge.xid, challenge.error) == (1, OK)
    mine = SaslClient(user, password)
    replies = client.ask(token(frames, 2, mine.respond(challenge.data)))
    if replies[0].error == OK:
        assert replies[0].data == mine.confirmation
    return replies


def who(client, frames):
    """The identities of a connection, as whoAmI shows them."""
    (reply,) = client.ask(frames.request(9, 107))
    (count,), at, found = unpack_from(">i", reply.body), 4, []
    for _ in range(count):
        pair = []
        for _ in range(2):
            (size,) = unpack_from(">i", reply.body, at)
            pair.append(reply.body[at + 4 : at + 4 + size].decode())
            at += 4 + size
        found.append(tuple(pair))
    return found


def test_sasl_gives_an_identity_that_acls_can_name(make, frames):
    """Challenge, response, confirmation; then sasl:bob opens what only he may open."""
    cluster = make()
    bob, eve = cluster.connected(), cluster.connected()
    assert [(r.xid, r.error) for r in log_in(bob, frames)] == [(2, OK)]
    assert who(bob, frames) == [("ip", "10.0.0.1"), ("sasl", "bob")]
    bob.ask(frames.create(3, b"/his", acl=acl(b"sasl", b"bob")))
    log_in(eve, frames, b"eve")
    assert [r.error for r in eve.ask(frames.get(3, b"/his"))] == [NO_AUTH]
    assert [r.error for r in bob.ask(frames.get(4, b"/his"))] == [OK]


@pytest.mark.parametrize(("user", "password"), [(b"bob", b"wrong"), (b"nobody", b"secret")])
def test_a_wrong_password_and_an_unknown_user_look_alike(make, frames, user, password):
    """-115 with a null token, as ZooKeeper has it, and the end of that connection alone."""
    cluster = make()
    client, other = cluster.connected(), cluster.connected()
    (reply,) = log_in(client, frames, user, password)
    assert (reply.error, reply.body) == (AUTH_FAILED, b"\xff\xff\xff\xff")
    assert client.closed
    assert not other.closed


def test_no_password_is_in_the_log(make, frames):
    """What other nodes hear of it is the name."""
    cluster = make()
    client = cluster.connected()
    (challenge,) = client.ask(token(frames, 1, b""))
    mine = SaslClient(b"bob", b"secret")
    client.send(token(frames, 2, mine.respond(challenge.data)))
    payload = cluster.service().submissions.take_batch()
    assert b"bob" in payload
    assert mine.confirmation not in payload
    assert USERS["bob"][0] not in payload


@pytest.mark.parametrize("data", [b"junk", b"x" * 5000])
def test_a_response_without_a_challenge_fails(make, frames, data):
    """Nobody can bring the answer to a question of their own."""
    client = make().connected()
    assert [r.error for r in client.ask(token(frames, 1, data))] == [AUTH_FAILED]
    assert client.closed


def test_a_node_without_users_refuses_sasl(make, frames):
    """The node refuses at once instead of letting clients guess."""
    client = make().connected(node=2)
    assert [r.error for r in client.ask(token(frames, 1, b""))] == [AUTH_FAILED]
    assert client.closed


def test_requests_behind_sasl_keep_their_place(make, frames):
    """A write pipelined behind the response has the identity; replies come in order."""
    client = make().connected()
    (challenge,) = client.ask(token(frames, 1, b""))
    response = SaslClient(b"bob", b"secret").respond(challenge.data)
    replies = client.ask(
        frames.create(2, b"/a")
        + token(frames, 3, response)
        + frames.create(4, b"/b", acl=acl(b"auth", b""))
        + frames.get(5, b"/b")
    )
    assert [(r.xid, r.error) for r in replies] == [(2, OK), (3, OK), (4, OK), (5, OK)]


def test_the_sasl_user_super_is_every_sasl_user_and_nobody_else(make, frames):
    """ZooKeeper's rule for ``user_super``; other schemes are not opened by it."""
    cluster = make()
    cluster.service().authenticator.find_user = {"super": secrets_of("super", "secret")}.get
    boss = cluster.connected()
    boss.ask(frames.create(1, b"/sasl", acl=acl(b"sasl", b"bob")))
    boss.ask(frames.create(2, b"/digest", acl=acl(b"digest", b"bob:hash")))
    log_in(boss, frames, b"super")
    asked = frames.get(3, b"/sasl") + frames.get(4, b"/digest")
    assert [r.error for r in boss.ask(asked)] == [OK, NO_AUTH]


def test_a_certificate_is_an_identity_from_the_start(make, frames):
    """x509 and the subject, on the first request already; another subject is another identity."""
    cluster = make()
    anna, other = cluster.client(), cluster.client()
    cluster.service().connections.set_subject(anna.number, ANNA)
    cluster.service().connections.set_subject(other.number, "CN=anna")
    anna.connect()
    other.connect()
    assert who(anna, frames) == [("ip", "10.0.0.1"), ("x509", ANNA)]
    anna.ask(frames.create(1, b"/hers", acl=acl(b"x509", ANNA.encode())))
    assert [r.error for r in other.ask(frames.get(2, b"/hers"))] == [NO_AUTH]
    assert [r.error for r in anna.ask(frames.get(2, b"/hers"))] == [OK]
    assert [r.error for r in anna.ask(frames.auth(b"x509", b""))] == [OK]
    assert [r.error for r in cluster.connected().ask(frames.auth(b"x509", b""))] == [AUTH_FAILED]


def test_a_subject_beyond_measure_is_no_identity(make, frames):
    """It would not fit into a batch; its owner is served like anybody."""
    cluster = make()
    client = cluster.client()
    cluster.service().connections.set_subject(client.number, "CN=" + "x" * 70_000)
    client.connect()
    assert who(client, frames) == [("ip", "10.0.0.1")]


def test_settings_make_superusers_of_names_and_certificates(make, frames):
    """Exactly the identities that are named pass every ACL."""
    cluster = make(superusers=(("sasl", "admin"), ("x509", ANNA)))
    plain, admin, anna = cluster.connected(), cluster.connected(), cluster.client()
    plain.ask(frames.create(1, b"/shut", acl=acl(b"digest", b"bob:hash")))
    cluster.service().connections.set_subject(anna.number, ANNA)
    anna.connect()
    log_in(admin, frames, b"admin")
    log_in(plain, frames, b"eve")
    codes = [c.ask(frames.get(2, b"/shut"))[0].error for c in (plain, admin, anna)]
    assert codes == [NO_AUTH, OK, OK]


def test_where_sasl_is_required_nothing_comes_before_it(make, frames):
    """Reads, writes, watches and sync are answered -124 and the end; a digest is not enough."""
    cluster = make(required_schemes=("sasl",))
    requests = [
        frames.get(1, b"/"),
        frames.exists(1, b"/", watch=True),
        frames.create(1, b"/a"),
        frames.sync(1),
        frames.set_watches(0, data=[b"/"]),
        frames.request(1, 999),
        frames.auth() + frames.get(1, b"/"),
    ]
    for request in requests:
        client = cluster.connected()
        reply = client.ask(request)[-1]
        assert (reply.error, reply.body) == (REQUIRED, b"")
        assert client.closed
    assert b"/a" not in cluster.service().tree.znodes
    client = cluster.connected()
    assert [r.error for r in client.ask(frames.ping())] == [OK]
    assert [r.error for r in log_in(client, frames, b"bob", b"no")] == [REQUIRED]
    client = cluster.connected()
    assert [r.error for r in client.ask(frames.close(1))] == [OK]


def test_whoever_has_proved_it_is_served(make, frames):
    """What comes right behind the response is let through; a resumed session starts again."""
    cluster = make(required_schemes=("sasl", "x509"))
    client = cluster.connected()
    (challenge,) = client.ask(token(frames, 1, b""))
    response = SaslClient(b"bob", b"secret").respond(challenge.data)
    replies = client.ask(token(frames, 2, response) + frames.get(3, b"/"))
    assert [r.error for r in replies] == [OK, OK]
    client.hang_up()
    again = cluster.client()
    again.connect(session_id=client.session_id, password=client.password)
    assert [r.error for r in again.ask(frames.get(1, b"/"))] == [REQUIRED]
    anna = cluster.client()
    cluster.service().connections.set_subject(anna.number, ANNA)
    anna.connect()
    assert [r.error for r in anna.ask(frames.get(1, b"/"))] == [OK]


def test_a_client_cannot_grow_its_session_without_end(cluster, frames):
    """The same identity again costs nothing; too many different ones end the connection."""
    client = cluster.connected()
    for _ in range(3):
        replies = client.ask(frames.auth() * 50)
        assert [r.error for r in replies] == [OK] * 50
    sent = b"".join(frames.auth(auth=b"user%d:x" % i) for i in range(2 * IDENTITIES_MAX))
    replies = client.ask(sent)
    assert [r.error for r in replies] == [OK] * (IDENTITIES_MAX - 1) + [AUTH_FAILED]
    assert client.closed
    session = cluster.service().tree.sessions[client.session_id]
    assert len(session.identities) == IDENTITIES_MAX + 1


@pytest.mark.parametrize(
    ("address", "plain"),
    [
        ("10.0.0.7", "10.0.0.7"),
        ("::ffff:10.0.0.7", "10.0.0.7"),
        ("fe80::1%eth0", "fe80::1"),
        ("2001:DB8:0::1", "2001:db8::1"),
        ("unknown", "unknown"),
        ("no:address", "no:address"),
    ],
)
def test_an_address_has_one_form(address, plain):
    """IPv4 through an IPv6 socket is IPv4, and a zone is no part of who one is."""
    assert plain_address(address) == plain


def test_ip_rules_hold_whichever_socket_a_client_came_through(cluster, frames):
    """An ACL for 10.0.0.0/8 admits a client that an IPv6 socket shows as ::ffff:10.1.2.3."""
    cluster.connected().ask(frames.create(1, b"/net", acl=acl(b"ip", b"10.0.0.0/8")))
    for address, code in (("::ffff:10.1.2.3", OK), ("::ffff:11.1.2.3", NO_AUTH)):
        client = cluster.client(address=address)
        client.connect()
        assert [r.error for r in client.ask(frames.get(1, b"/net"))] == [code]
    assert [r.error for r in client.ask(frames.auth(b"ip", b""))] == [OK]  # as in ZooKeeper


def test_a_refusal_shows_nothing(cluster, frames):
    """Every request about a closed znode, single or in a multi, is answered without a body."""
    owner, other = cluster.connected(), cluster.connected()
    owner.ask(frames.create(1, b"/shut", b"hidden", acl=acl(b"digest", b"bob:hash")))
    path = pack(">i", 5) + b"/shut"
    watch, version = b"\0", pack(">i", -1)
    bodies = {4: path + watch, 8: path + watch, 12: path + watch, 6: path, 104: path}
    bodies |= {5: path + pack(">i", 0) + version, 7: path + acl(b"world", b"anyone") + version}
    bodies |= {1: pack(">i", 7) + b"/shut/a" + pack(">i", 0) + acl(b"world", b"anyone") + bytes(4)}
    for opcode, body in bodies.items():
        (reply,) = other.ask(frames.request(1, opcode, body))
        assert (opcode, reply.error, reply.body) == (opcode, NO_AUTH, b"")
    part = pack(">i?i", 4, False, -1) + path + watch
    (reply,) = other.ask(frames.request(1, 22, part + pack(">i?i", -1, True, -1)))
    assert b"hidden" not in reply.body
