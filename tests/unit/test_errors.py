"""The tree of errors: what holds for all of them."""

import copy
import pickle

import pytest

from quorate.client.errors import NoNode
from quorate.errors import BadInput, NoQuorum, NotLeader, QuorateError, Unreadable


@pytest.mark.parametrize(
    "error",
    [
        NoQuorum("two of three are gone"),
        NotLeader(2),
        BadInput("history.jsonl", 7, "no JSON"),
        Unreadable("wal-1.q", 4096),
        NoNode("get /a: there is no such znode", "/a", None),
    ],
    ids=lambda error: type(error).__name__,
)
def test_errors_come_through_from_other_processes(error: QuorateError) -> None:
    """A pool of processes that cannot read an error breaks, and nobody sees what was wrong."""
    for again in (pickle.loads(pickle.dumps(error)), copy.copy(error)):
        assert type(again) is type(error)
        assert (str(again), vars(again)) == (str(error), vars(error))
