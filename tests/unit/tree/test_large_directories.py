"""Work below a znode does not grow with the number of its children."""

import sys
import time

import pytest

from quorate.protocol.zookeeper_client import create, delete
from quorate.tree.sessions.sessions import Owner
from quorate.tree.tree import Tree

CHILDREN = 50_000


def session_of(tree):
    """A session that writes."""
    session = tree.open_session(bytes(16), 10_000, Owner(1, 1, 1), (("world", "anyone"),))
    return session.session_id, session.owner


def apply(tree, writer, *parts):
    """Apply these requests; all must succeed."""
    out = []
    tree.apply_frames(*writer, b"".join(part.frame(1) for part in parts), 1, out)
    assert all(reply[16:20] == bytes(4) for reply in out)


def cost_of(tree, writer, parent):
    """Function calls, and the least CPU time, of a create and a delete below ``parent``."""
    calls, seconds = 0, []

    def count(_frame, event, _argument):
        nonlocal calls
        calls += event in ("call", "c_call")

    for number in range(50):
        parts = create(parent + b"/x%d" % number), delete(parent + b"/x%d" % number)
        started = time.process_time_ns()
        apply(tree, writer, *parts)
        seconds.append(time.process_time_ns() - started)
    sys.setprofile(count)
    try:
        apply(tree, writer, create(parent + b"/last"), delete(parent + b"/last"))
    finally:
        sys.setprofile(None)
    return calls, min(seconds)


@pytest.mark.long
def test_a_create_costs_the_same_in_a_full_directory_and_in_an_empty_one():
    """The same calls; and no copy hides in one of them, which would take far longer."""
    tree = Tree()
    writer = session_of(tree)
    apply(tree, writer, create(b"/full"), create(b"/empty"))
    apply(tree, writer, *(create(b"/full/c%d" % number) for number in range(CHILDREN)))
    empty, full = cost_of(tree, writer, b"/empty"), cost_of(tree, writer, b"/full")
    assert full[0] <= empty[0]  # the first child of an empty one is a special case
    assert full[1] < 5 * empty[1]
