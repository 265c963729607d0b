"""Resolution of in-doubt writes: sent, unanswered, on a service without exactly-once support.

ZooKeeper cannot report the outcome of a write whose connection broke. But if the znode's Stat shows
no change since the write was sent, the write was not applied. Nor will it be: the session has moved
to a new connection, and the service refuses late requests on the old one. So resending is safe. In
every other case the outcome is reported as unknown; comparing data instead could let two writers
both believe that they had won.

``Traffic.resolve_in_doubt`` reads the Stats. All other requests wait, which preserves their order.
"""

from typing import Any

from quorate.client.core.requests import Clue, Request
from quorate.client.values import Stat


def has_not_happened(request: Request[Any], stat: Stat) -> bool:
    """Whether ``stat``, of the znode in ``request.clue``, proves that the write was not applied."""
    assert request.clue is not None
    clue = request.clue[0]
    if clue is Clue.SAME_DATA:
        touched = max(stat.mzxid, stat.czxid)
    elif clue is Clue.SAME_ZNODE:
        touched = stat.czxid
    else:
        assert clue is Clue.SAME_CHILDREN
        touched = max(stat.pzxid, stat.czxid)
    return touched <= request.sent_zxid
