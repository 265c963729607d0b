"""Only the connection that sends nonsense suffers (faults: every row about clients' input).

Each test has a healthy client on the same node, with a watch and a session, and looks at what it
is answered.
"""

import pytest

from support.bad_input import (
    AFTER_THE_HANDSHAKE,
    BEFORE_THE_HANDSHAKE,
    CLOSED,
    WAITS,
    XID,
    handshake,
)


class Neighbour:
    """A client that minds its business beside the one that does not."""

    def __init__(self, cluster, frames):
        self.frames, self.xid = frames, 1
        self.client = cluster.connected()
        self.client.ask(frames.create(0, b"/mine", b"0"))
        self.client.ask(frames.exists(1, b"/mine", watch=True))

    def is_well(self):
        """Write and read, in order, with the event of its watch in between."""
        client, frames, xid = self.client, self.frames, self.xid
        value = b"%d" % xid
        replies = client.ask(
            frames.set(xid + 1, b"/mine", value) + frames.get(xid + 2, b"/mine", True)
        )
        self.xid += 2
        assert not client.closed
        assert [reply.xid for reply in replies] == [-1, xid + 1, xid + 2]
        assert [reply.error for reply in replies] == [0, 0, 0]
        assert replies[-1].data == value
        return True


@pytest.mark.parametrize("case", BEFORE_THE_HANDSHAKE, ids=lambda case: case.name)
@pytest.mark.parametrize("in_chunks", [False, True], ids=["at once", "in chunks"])
def test_nonsense_instead_of_a_handshake(make_cluster, frames, case, in_chunks):
    """It is closed without an answer, or waits until its time is over; nothing of it is kept."""
    cluster = make_cluster(handshake_timeout_ms=1_000)
    neighbour = Neighbour(cluster, frames)
    client = cluster.client()
    for chunk in [case.sent[:3], case.sent[3:]] if in_chunks else [case.sent]:
        client.send(chunk)
        cluster.run()
    assert client.closed == (case.outcome is CLOSED)
    assert neighbour.is_well()
    if not client.closed:
        cluster.pass_ms(1_200)
    assert (client.closed, client.received) == (True, b"")
    service = cluster.service()
    assert service.connections.admission.unfinished.size_bytes == 0
    assert len(service.tree.sessions) == 1
    assert neighbour.is_well()


@pytest.mark.parametrize("case", AFTER_THE_HANDSHAKE, ids=lambda case: case.name)
def test_nonsense_from_a_client_with_a_session(make_cluster, frames, case):
    """An error for what can be answered, the end of the connection for what cannot."""
    cluster = make_cluster()
    neighbour = Neighbour(cluster, frames)
    before = set(cluster.service().tree.znodes)
    client = cluster.connected()
    replies = [reply for reply in client.ask(case.sent) if reply.xid != -1]
    if case.outcome in (CLOSED, WAITS):
        assert replies == []
        assert client.closed == (case.outcome is CLOSED)
    else:
        assert [(reply.xid, reply.error) for reply in replies] == [(XID, case.outcome)]
        assert [reply.xid for reply in client.ask(frames.get(8, b"/mine"))] == [8]
    assert neighbour.is_well()
    assert set(cluster.service().tree.znodes) == before


def test_a_session_is_not_taken_over_with_a_wrong_password(cluster, frames):
    """The thief is told that there is no such session; whose it is notices nothing."""
    neighbour = Neighbour(cluster, frames)
    thief = cluster.client()
    thief.send(handshake(neighbour.client.session_id, b"guess" + bytes(11)))
    cluster.run()
    assert thief.closed
    assert thief.received[8:20] == bytes(12)  # no timeout, no session
    assert neighbour.is_well()
