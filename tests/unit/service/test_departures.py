"""Losing a user, a password or a grant, with clients that do not give up, step by step."""

import pytest

from quorate.client.core.access import set_policy
from quorate.protocol.access import ANY_OLDER, Grant, Policy
from quorate.protocol.sasl import secrets_of
from quorate.replication.old_levels import LEVEL_WITH_ACCESS
from quorate.service import state_machine
from quorate.service.access.revoked_ephemerals import RevokedEphemerals
from quorate.tree import tree
from quorate.tree.access.rights import ALL
from support.mutants import catches
from support.sasl_client import SaslClient
from unit.service.test_identities import OK, USERS, acl, log_in, token, who

OLD, NEW = secrets_of("ann", "old"), secrets_of("ann", "new")
ANN = Grant(b"/a", "sasl", "ann", ALL)
TIMEOUT_MS = 4_000


class Scene:
    """Two nodes, the operator on the leader, ann in the policy and bob in the file."""

    def __init__(self, cluster, frames):
        self.cluster, self.frames = cluster, frames
        cluster.level = LEVEL_WITH_ACCESS
        for service in cluster.services.values():
            service.authenticator.find_user = USERS.get
        cluster.service().set_leading(True, cluster.now_ms)
        self.ops = cluster.connected(timeout_ms=40_000)
        log_in(self.ops, frames, b"admin")
        self.ops.ask(frames.create(3, b"/a"))
        self.policy = Policy(0, False, {"ann": [OLD, NEW]}, [ANN], {})

    def propose(self, **fields):
        self.policy = self.policy._replace(version=self.policy.version + 1, **fields)
        request = set_policy(self.policy, ANY_OLDER)
        self.ops.send(self.frames.request(4, request.opcode, request.body))
        self.cluster.gather()

    def change(self, **fields):
        self.propose(**fields)
        self.cluster.run()
        assert self.ops.replies()[-1].error == OK

    def holder(self, *login):
        client = self.cluster.connected(2, timeout_ms=TIMEOUT_MS)
        if login:
            log_in(client, self.frames, *login)
        assert client.ask(self.frames.create(3, b"/a/lock", flags=1))[0].error == OK
        return client

    def resume(self, former):
        client = self.cluster.client(2)
        client.connect(
            session_id=former.session_id, password=former.password, timeout_ms=TIMEOUT_MS
        )
        return client

    def has(self, path=b"/a/lock"):
        assert self.cluster.service(1).tree.digest() == self.cluster.service(2).tree.digest()
        return path in self.cluster.service().tree.znodes

    def ping(self, client, seconds):
        for _ in range(seconds):
            client.ask(self.frames.ping())
            self.cluster.pass_ms(1_000)

    def assert_loses_lock(self, holder):
        """It resumes its session for as long as it can, which renews a lease each time."""
        began_ms = renewed_ms = self.cluster.now_ms
        while self.has():
            assert self.cluster.now_ms - began_ms < 2.3 * TIMEOUT_MS
            if self.resume(holder).session_id:
                renewed_ms = self.cluster.now_ms
            self.cluster.pass_ms(100)
        assert self.cluster.now_ms - renewed_ms > TIMEOUT_MS


@pytest.fixture
def make(make_cluster, frames):
    return lambda **more: Scene(make_cluster(2, superusers=(("sasl", "admin"),), **more), frames)


def finds_nobody(patches):
    patches.put(RevokedEphemerals, "overdue", lambda *_: [])


def trusts_the_node_that_checked(patches):
    patches.put(state_machine, "has_void_password", lambda *_: False)


def forgets_logins(patches):
    patches.put(tree, "after_attach", lambda _policy, _former, new: new)


def test_no_client_sees_which_password_was_proved(make, frames):
    """It is neither in whoAmI nor in an ACL for ``auth``."""
    scene = make()
    scene.change()
    ann = scene.holder(b"ann", b"old")
    assert who(ann, frames)[1:] == [("sasl", "ann")]
    ann.ask(frames.create(4, b"/hers", acl=acl(b"auth", b"")))
    assert scene.cluster.service().tree.acl_of(b"/hers").entries == ((ALL, "sasl", "ann"),)


def test_a_refused_login_is_logged_with_its_name(make, frames):
    """Control characters are escaped."""
    cluster = make().cluster
    log_in(cluster.connected(), frames, b"mal\x1blory")
    (closed,) = cluster.service().connections.take_closed_connections()
    assert closed.details == r"unknown user or wrong password: 'mal\x1blory'"


def test_a_removed_user_is_not_revived(make, frames):
    """Its write in flight is lost, though the user is back by then."""
    scene = make()
    scene.change()
    ann = scene.holder(b"ann", b"old")
    scene.propose(users={})
    scene.propose(users={"ann": [OLD]})
    assert ann.ask(frames.create(4, b"/late")) == []
    assert (ann.closed, scene.has(b"/late"), scene.resume(ann).session_id) == (True, False, 0)
    scene.assert_loses_lock(ann)


def test_a_superuser_may_remove_itself(make_cluster, frames):
    """It gets the reply, and then loses its connection."""
    scene = Scene(make_cluster(2, superusers=(("sasl", "admin"), ("sasl", "ann"))), frames)
    scene.change()
    scene.ops = scene.holder(b"ann", b"old")
    scene.change(users={})
    assert scene.ops.closed


@catches(trusts_the_node_that_checked)
def test_a_login_behind_the_removal_does_not_count(make, frames):
    """Nor do the requests behind it."""
    scene = make(required_schemes=("sasl",))
    scene.change()
    ann = scene.cluster.connected(2)
    response = SaslClient(b"ann", b"old").respond(ann.ask(token(frames, 1, b""))[0].data)
    scene.propose(users={"ann": [NEW]})
    assert not ann.ask(
        token(frames, 2, response) + frames.get(3, b"/") + frames.create(4, b"/late")
    )
    assert (ann.closed, scene.has(b"/late")) == (True, False)


def test_a_second_login_replaces_the_password(make, frames):
    """Its challenge waits for the log, which may have the new password."""
    scene = make()
    scene.change(users={"ann": [OLD]})
    ann = scene.holder(b"ann", b"old")
    scene.propose(users={"ann": [OLD, NEW]})
    ann.send(token(frames, 1, b""))
    scene.cluster.flush()
    assert not ann.replies()
    scene.cluster.run()
    ann.ask(token(frames, 2, SaslClient(b"ann", b"new").respond(ann.replies()[0].data)))
    scene.change(users={"ann": [NEW]})
    assert not ann.closed


def test_the_new_password_resumes_a_session_of_the_old_one(make, frames):
    """The session keeps its lock."""
    scene = make()
    scene.change(is_enabled=True)
    ann = scene.holder(b"ann", b"old")
    scene.change(users={"ann": [NEW]})
    assert ann.closed
    scene.cluster.pass_ms(TIMEOUT_MS - 100)
    log_in(ann := scene.resume(ann), frames, b"ann", b"new")
    scene.ping(ann, 12)
    assert scene.has()


@catches(finds_nobody, forgets_logins)
@pytest.mark.parametrize("is_reconnecting", [False, True])
def test_resuming_without_a_login_keeps_no_lock(make, is_reconnecting):
    """That holds before the policy is enabled, too."""
    scene = make()
    scene.change()
    ann = scene.holder(b"ann", b"old")
    if is_reconnecting:
        scene.resume(ann)
    scene.change(users={"ann": [NEW]})
    scene.assert_loses_lock(ann)


@pytest.mark.parametrize("is_reconnecting", [False, True])
def test_a_user_that_left_the_file_keeps_no_lock(make, is_reconnecting):
    """The cluster needs no policy for that."""
    scene = make(required_schemes=("sasl",) if is_reconnecting else ())
    bob = scene.holder(b"bob")
    if is_reconnecting:
        scene.resume(bob)
    for service in scene.cluster.services.values():
        service.departures.remove_file_users(("bob",))
    scene.cluster.run()
    assert (bob.closed, scene.ops.closed) == (True, False)
    scene.assert_loses_lock(bob)


@catches(finds_nobody)
def test_a_stranger_loses_what_it_had_before_the_policy(make):
    """Its pings do not help it, and a new leader finds it again."""
    scene = make()
    stranger = scene.holder()
    scene.cluster.service().set_leading(False, scene.cluster.now_ms)
    scene.change(is_enabled=True)
    scene.cluster.service().set_leading(True, scene.cluster.now_ms)
    scene.ping(stranger, 8)
    assert (stranger.closed, scene.has()) == (True, True)
    scene.ping(stranger, 1)
    assert not scene.has()


def test_a_change_between_handshake_and_login_harms_nobody(make, frames):
    """However slow the login is, within the timeout, and however often that happens."""
    scene = make()
    scene.change()
    ann = scene.holder(b"ann", b"new")
    for grants in ([ANN, Grant(b"/", "world", "anyone", ALL)], [ANN], [ANN], [ANN]):
        ann = scene.resume(ann)
        scene.change(is_enabled=True, grants=grants)
        scene.cluster.pass_ms(TIMEOUT_MS - 100)
        log_in(ann, frames, b"ann", b"new")
    scene.ping(ann, 10)
    assert (ann.closed, scene.has()) == (False, True)


def test_losing_another_grant_disturbs_nothing(make, frames):
    """The holder keeps its connection, its watch and its lock."""
    scene = make()
    scene.change(is_enabled=True, grants=[ANN, ANN._replace(path=b"/")])
    ann = scene.holder(b"ann", b"new")
    ann.ask(frames.get(4, b"/a", watch=True))
    scene.change(grants=[ANN])
    scene.ping(ann, 10)
    assert (ann.closed, scene.has()) == (False, True)


def test_a_later_grant_delivers_withheld_events(make, frames):
    """The client has restored a watch that it had no grant for."""
    scene = make()
    scene.change(is_enabled=True, grants=[])
    log_in(ann := scene.cluster.connected(2), frames, b"ann", b"new")
    assert len(ann.ask(frames.set_watches(0, data=[b"/a"]))) == 1
    scene.change(grants=[ANN])
    assert [reply.event[-1] for reply in ann.replies()] == [b"/a"]


def test_read_only_sessions_are_closed_too(make, frames):
    """They are in no log."""
    scene = make(read_only=True)
    scene.change()
    service = scene.cluster.service(2)
    service.availability.set_serving(True, scene.cluster.now_ms)
    service.availability.set_serving(False, scene.cluster.now_ms, may_read=True)
    scene.cluster.pass_ms(2_500)
    ann, bob = scene.cluster.client(2), scene.cluster.client(2)
    for client, login in ((ann, (b"ann", b"old")), (bob, (b"bob",))):
        client.ask(frames.connect()[:-1] + b"\1")
        log_in(client, frames, *login)
        assert service.connections.clients[client.number].is_read_only
    service.departures.remove_file_users(("bob",))
    scene.change(users={})
    assert (ann.closed, bob.closed) == (True, True)
