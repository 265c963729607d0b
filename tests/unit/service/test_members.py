"""What clients ask about the ensemble: ``/zookeeper/config`` and ``reconfig``."""

from struct import pack

import pytest

from quorate.protocol.members_text import decode_members
from quorate.protocol.zookeeper import ErrorCode
from quorate.service.config_znode import Member
from quorate.service.settings import ServiceSettings

from .conftest import text

CONFIG = b"/zookeeper/config"
SUPER = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
JOINING = b"server.9=h:1:2:observer;h:3"
THREE = [Member(node, False, f"n{node}:2281") for node in (1, 2, 3)]


def reconfig(frames, xid, joining=None, leaving=None, members=None, version=-1):
    body = text(joining) + text(leaving) + text(members) + pack(">q", version)
    return frames.request(xid, 16, body)


def write_members(cluster, version, places=THREE, node=1):
    """Do what a leader's ticks do until the text stands there."""
    service = cluster.service(node)
    for _ in range(4):
        wanted = service.members.compose(places, version, service.tree.znodes[CONFIG].data)
        service.update_config_znode(wanted)
        cluster.run()
    assert service.tree.znodes[CONFIG].data == wanted
    return wanted


@pytest.fixture
def three(make_cluster):
    cluster = make_cluster(nodes=3, super_digest=SUPER)
    for node in (1, 2, 3):
        cluster.service(1).members.introduce(node, "", f"n{node}:2181")
    write_members(cluster, 1)
    return cluster


def superuser(cluster, frames, node=2):
    client = cluster.connected(node=node)
    client.ask(frames.auth(auth=b"super:test"))
    return client


def end(cluster, node, code, version=0):
    """The only reconfiguration of a node ends."""
    (request,) = cluster.service(node).reconfigurations.take_requests()
    cluster.service(node).requests.reconfig_done(request.token, code, version)
    cluster.run()
    return request


# ---- /zookeeper/config ---------------------------------------------------------------------------


def test_the_members_stand_in_the_tree_of_every_node(three, frames):
    """Curator reads and watches them at once; a watch fires when they change."""
    client = three.connected(node=3)
    (reply,) = client.ask(frames.get(1, CONFIG, watch=True))
    assert reply.data == (
        b"server.1=n1:2281:2282:participant;n1:2181\n"
        b"server.2=n2:2281:2282:participant;n2:2181\n"
        b"server.3=n3:2281:2282:participant;n3:2181\n"
        b"version=1"
    )
    write_members(three, 31, THREE[:2])
    (event,) = client.replies()
    assert event.event == (3, CONFIG)
    assert len({service.tree.digest() for service in three.services.values()}) == 1


def test_writing_them_leaves_no_session_behind(three):
    """The leader writes as a client that comes and goes."""
    assert all(not service.tree.sessions for service in three.services.values())
    assert not three.service().update_config_znode(three.service().tree.znodes[CONFIG].data)
    assert three.service().submissions.take_batch() is None


def test_a_write_held_up_by_a_change_of_leader_does_not_undo_a_newer_one(three):
    """The old leader's text was made from an older state: it is refused."""
    old, new = three.service(1), three.service(2)
    present = old.tree.znodes[CONFIG].data
    old.update_config_znode(old.members.compose(THREE[:1], 2, present))
    three.run()
    # Its write is ready to leave ...
    old.update_config_znode(old.members.compose(THREE[:1], 2, present))
    late = old.submissions.take_batch()
    newest = write_members(three, 3, THREE[:2], node=2)
    three.log.append((1, late))  # ... and arrives now
    three.run()
    assert new.tree.znodes[CONFIG].data == newest


def test_what_nobody_knows_is_left_out(cluster):
    """A member without clients' address has none in its line; one without any address no line."""
    service = cluster.service()
    service.members.introduce(1, "", "")
    data = service.members.compose([Member(1, False, "a:1"), Member(2, True, "")], 5, None)
    assert data == b"server.1=a:1:2:participant\nversion=5"
    service.members.introduce(2, "b:2", "not an address\nserver.3=c:1:2")
    data = service.members.compose([Member(2, True, "")], 5, None)
    assert data == b"server.2=b:2:3:observer\nversion=5"


def test_what_only_the_present_text_knows_is_kept(cluster):
    """A new leader that never heard from a node repeats what is said about it."""
    service = cluster.service()
    present = b"server.2=b:2:3:participant;b:4\nversion=1"
    data = service.members.compose([Member(2, False, "b:2")], 6, present)
    assert data == b"server.2=b:2:3:participant;b:4\nversion=6"


def test_a_client_address_goes_when_its_node_no_longer_advertises_it(cluster):
    """So ``client_address = "none"`` removes the addresses of a running cluster."""
    members = cluster.service().members
    members.introduce(2, "b:2", "")
    data = members.compose(
        [Member(2, False, "b:2")], 1, b"server.2=b:2:3:participant;b:4\nversion=1"
    )
    assert data == b"server.2=b:2:3:participant\nversion=1"


# ---- reconfig ------------------------------------------------------------------------------------


def test_a_reconfiguration_is_answered_when_it_is_done_and_readable_here(three, frames):
    """The answer is the new text; it waits until this node has it."""
    client = superuser(three, frames)
    assert client.ask(reconfig(frames, 1, JOINING)) == []
    request = end(three, 2, ErrorCode.OK, version=7)
    assert (request.joining.encode(), request.leaving, request.version) == (JOINING, "", -1)
    assert client.replies() == []
    three.service(1).members.note([])
    written = write_members(three, 7, [*THREE, Member(9, True, "h:1")])
    three.pass_ms(100)
    (reply,) = client.replies()
    assert (reply.xid, reply.error, reply.data) == (1, 0, written)
    assert len(reply.body) == 4 + len(written) + 68


def test_everything_behind_it_waits_and_pings_do_not(three, frames):
    """Replies keep their order, writes are not done before; a long wait costs no connection."""
    client = superuser(three, frames)
    client.send(frames.create(1, b"/before") + reconfig(frames, 2, JOINING))
    client.send(frames.exists(3, b"/behind") + frames.create(4, b"/behind") + frames.ping())
    three.run()
    three.pass_ms(100)
    assert [reply.xid for reply in client.replies()] == [1, -2]
    assert b"/behind" not in three.service(1).tree.znodes
    end(three, 2, ErrorCode.NEW_CONFIG_NO_QUORUM)
    replies = [(reply.xid, reply.error) for reply in client.replies()]
    assert replies == [(2, -13), (3, -101), (4, 0)]
    client.send(reconfig(frames, 5, JOINING))  # and once more
    three.run()
    end(three, 2, ErrorCode.RECONFIG_IN_PROGRESS)
    assert [(reply.xid, reply.error) for reply in client.replies()] == [(5, -14)]


def test_syncs_of_others_are_served_during_a_reconfiguration(three, frames):
    """A reconfiguration is no read barrier: it takes nobody's place."""
    for _ in range(4):
        superuser(three, frames).ask(reconfig(frames, 1, JOINING))
    assert [reply.xid for reply in three.connected(node=2).ask(frames.sync(9))] == [9]


def test_an_outcome_that_nobody_knows_closes_the_connection(three, frames):
    """Never a wrong answer."""
    client = superuser(three, frames)
    client.ask(reconfig(frames, 1, JOINING) + frames.create(2, b"/behind"))
    end(three, 2, None)
    assert client.closed
    assert client.replies() == []
    assert b"/behind" not in three.service(1).tree.znodes


def test_a_client_that_hung_up_is_forgotten(three, frames):
    """Its request goes on without it."""
    client = superuser(three, frames)
    client.ask(reconfig(frames, 1, JOINING))
    client.hang_up()
    end(three, 2, ErrorCode.OK, version=1)
    tracked = three.service(2).reconfigurations
    assert not (tracked.outstanding or tracked._outcomes or tracked._finished)


@pytest.mark.parametrize(
    ("request_", "code"),
    [
        ({"joining": b"some thing"}, -8),
        ({"leaving": b"one"}, -8),
        ({"members": b"server.1=a:1:2,server.1=b:1:2"}, -8),
        ({"joining": JOINING, "version": 2}, -103),
        ({"joining": JOINING}, -102),
    ],
)
def test_what_cannot_be_is_refused_at_once(three, frames, request_, code):
    """In ZooKeeper's order: version, form, permission."""
    client = three.connected(node=2)
    (reply, ping) = client.ask(reconfig(frames, 1, **request_) + frames.create(2, b"/x"))
    assert (reply.xid, reply.error, ping.error) == (1, code, 0)
    assert three.service(2).reconfigurations.take_requests() == []


def test_permission_to_write_the_text_is_enough(three, frames):
    """The superuser may let somebody else do it."""
    acl = pack(">ii", 1, 3) + text(b"world") + text(b"anyone")
    superuser(three, frames).ask(frames.request(1, 7, text(CONFIG) + acl + pack(">i", -1)))
    client = three.connected(node=3)
    client.ask(reconfig(frames, 1, leaving=b"3", version=1))
    (request,) = three.service(3).reconfigurations.take_requests()
    assert (request.leaving, request.version) == ("3", 1)


def test_it_can_be_switched_off_and_must_be_whole(make_cluster, frames):
    """-123 when a setting forbids it; half a request is malformed."""
    off = make_cluster(reconfigurable=False).connected()
    assert [reply.error for reply in off.ask(reconfig(frames, 1, JOINING))] == [-123]
    assert ServiceSettings().reconfigurable
    half = make_cluster().connected()
    assert [reply.error for reply in half.ask(frames.request(1, 16, text(JOINING)))] == [-5]


def test_a_text_written_by_hand_is_put_right(three, frames):
    """Whoever may write there cannot make the leader stumble."""
    client = superuser(three, frames)
    client.ask(frames.set(1, CONFIG, b"\xffnonsense"))
    assert decode_members(write_members(three, 1))[1] == 1
