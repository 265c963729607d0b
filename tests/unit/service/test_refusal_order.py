"""Exactly-once writes that their node refuses before the log."""

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.sessions.once import over_cap_form
from quorate.tree.tree import Tree
from support.capped_trio import CAP, FULL, Capped
from support.object_replicas import OWNER

CONFIRM_FIRST = ["it must confirm a refusal first"]
LARGE = wire.set_data(b"/x", bytes(CAP // 4))
FINAL = wire.set_data(b"/x", b"final")


def nearly_full():
    trio = Capped()
    assert trio.send(wire.create(b"/x"), wire.create(b"/junk", bytes(CAP * 7 // 8))) == [0, 0]
    return trio


def data(trio):
    return trio.servers[1].service.tree.znodes[b"/x"].data


def test_a_refused_write_is_not_executed_after_later_ones():
    """The replies are lost, and the retry finds the space that a later write has freed."""
    trio, parts = nearly_full(), [LARGE, wire.delete(b"/junk"), FINAL]
    writes = [wire.once(part, serial, 1) for serial, part in enumerate(parts, 1)]
    assert trio.send(*writes) == trio.resume(*writes, node=3) == [FULL, 0, 0]
    assert data(trio) == b"final"


def test_a_client_that_waits_for_the_refusal_keeps_its_connection():
    """Its next write confirms the reply."""
    trio = nearly_full()
    assert trio.send(wire.once(LARGE, 1, 1)) == [FULL]
    assert trio.send(wire.once(FINAL, 2, 2), wire.once(FINAL, 3, 2)) == [0, 0]


@pytest.mark.parametrize("is_applied", [True, False])
def test_a_retry_behind_the_handshake_gets_the_first_reply(is_applied):
    """A refusal is given only if the first copy, on its way through another node, never counts."""
    trio = nearly_full()
    write = wire.once(wire.create(b"/n-", bytes(CAP // 12), 2), 1, 1)
    trio.servers[3].service.data_cap.bytes_max = 1
    trio.servers[3]._update_cap = lambda: None
    server, connection = trio.clients[2]
    server.client_received(connection, write.frame(1), 0)
    if is_applied:
        trio.settle()
    *_, code = trio.resume(write, node=3)
    created = [path for path in server.service.tree.znodes if path.startswith(b"/n-")]
    assert (code, len(created)) == ((0, 1) if is_applied else (FULL, 0))


def test_a_copy_behind_the_first_gets_its_reply():
    """The first is not applied yet when the second is checked."""
    write = wire.once(wire.create(b"/n-", bytes(CAP // 12), 2), 1, 1)
    assert nearly_full().send(write, write) == [0, 0]


def test_no_write_overtakes_one_with_too_long_a_path():
    """Another node may have a higher limit."""
    trio = nearly_full()
    codes = trio.send(wire.once(wire.create(b"/" + b"p" * 70_000), 1, 1), wire.once(FINAL, 2, 1))
    assert (codes, trio.closed, data(trio)) == ([ErrorCode.BAD_ARGUMENTS], CONFIRM_FIRST, b"")


@pytest.mark.parametrize(("first_unanswered", "codes"), [(1, []), (2, [0])])
def test_no_write_overtakes_one_that_a_full_disk_has_refused(first_unanswered, codes):
    """When there is space again, the next write counts only if it confirms the refusal."""
    trio = nearly_full()
    trio.servers[2].service.availability.set_full(True)
    assert trio.send(wire.once(wire.set_data(b"/x", b"old"), 1, 1)) == [ErrorCode.THROTTLED_OP]
    trio.servers[2].service.availability.set_full(False)
    assert trio.send(wire.once(FINAL, 2, first_unanswered)) == codes
    assert data(trio) == (b"final" if codes else b"")


@pytest.mark.parametrize(("level", "code"), [(1, ErrorCode.UNIMPLEMENTED), (2, FULL)])
def test_the_logged_refusal_needs_level_2(level, code):
    """Any client can send that form, and the replay of level 1 stores nothing for it."""
    tree, out = Tree(), []
    tree.begin_batch(0, level)
    session = tree.open_session(bytes(16), 9_000, OWNER, ())
    frame = over_cap_form(wire.once(LARGE, 1, 1).frame(1))
    tree.apply_frames(session.session_id, OWNER, frame, 0, out)
    assert (wire.decode_reply(out[0]).error, session.results is None) == (code, level == 1)
