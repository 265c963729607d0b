"""Members in ZooKeeper's format: what is written is read again, and nonsense is refused."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.errors import UsageError
from quorate.protocol.members_text import (
    ServerLine,
    decode_members,
    encode_members,
    parse_server,
    parse_servers,
)

PORTS = st.integers(1, 65535)
HOSTS = st.sampled_from(["10.0.0.1", "node-1.example", "[::1]", "0.0.0.0"])
LINES = st.builds(  # a line names two ports
    ServerLine,
    st.integers(1, 2**32 - 1),
    HOSTS,
    PORTS,
    PORTS,
    st.booleans(),
    st.one_of(st.just(""), st.builds("{}:{}".format, HOSTS, PORTS)),
).filter(lambda line: line.port != line.election_port)


@given(st.lists(LINES, unique_by=lambda line: line.node_id, max_size=9), st.integers(0, 2**63 - 1))
def test_what_is_written_is_read_again(lines, version):
    """Every line and the version survive, in the order of ids."""
    data = encode_members(lines, version)
    assert decode_members(data) == (tuple(sorted(lines)), version)
    assert not data.endswith(b"\n")


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("server.1=a:2:3", ServerLine(1, "a", 2, 3)),
        (" server.1=a:2:3:observer;4 ", ServerLine(1, "a", 2, 3, True, "0.0.0.0:4")),
        ("server.1=a:2:3:participant;b:4", ServerLine(1, "a", 2, 3, False, "b:4")),
    ],
)
def test_short_forms_are_read(text, line):
    """Role and clients' host may be missing, as in ZooKeeper."""
    assert parse_server(text) == line


@pytest.mark.parametrize(
    "text",
    [
        "some thing",
        "server.1=a:2",
        "server.0=a:2:3",
        "server.1=a:2:70000",
        "server.1=a:2:3;0",
        "server.1=a:2:2",  # Java clients refuse it
        "server.1=a:2:3:leader",
        "server.1=a:2:3\nserver.1=a:2:3",
        "server.99999999999=a:2:3",
        "server.1=a:2:3|b:2:3",
    ],
)
def test_nonsense_is_refused(text):
    """No half-understood line changes a cluster."""
    with pytest.raises(UsageError):
        parse_servers(text)


@pytest.mark.parametrize("data", [None, b"", b"anything", b"\xff", b"server.1=\nversion=zz"])
def test_a_text_that_somebody_wrote_by_hand_is_ignored(data):
    """The superuser may write anything there; then there are no members and version 0."""
    assert decode_members(data) == ((), 0)
