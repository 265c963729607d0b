"""The requests of a feed (docs/reference/feeds.md), and the pages that answer them.

    start feeds   string path                                        -> nothing
    feed          string path | int feed | int serial | int previous
                  | 13 bytes scope | long zxid                       -> page

    page          int feed | int serial | byte flags | 13 bytes scope | long zxid | entry ...
    entry         long zxid | int path size | int data size | Stat | path | data

``start feeds`` is a write, after which every node keeps its recent changes.

Scope and zxid are a *cursor*. The scope is a keyed hash of all that the zxid is relative to: the
history of one cluster or group, the path, and the reader's identities. A page has the changes after
the request's cursor, up to its own, in whole transactions. A deletion has the data size -1.

If the node cannot continue from that cursor, it begins a *load*: pages with ``LOADING``, whose
entries add up to the subtree as of the last one's cursor. During a load, ``previous`` is the serial
of the last page that has arrived; else it is 0. If the node has sent another page since, it begins
the load again. A count of pages would not do: a load that has begun again repeats the count.

After a page with ``LIVE`` the node sends the next one unasked, as an event of type ``FEED_EVENT``
with the page for a path. The client numbers its feeds and their requests, and a page repeats both.
"""

import re
from struct import Struct
from typing import Final

from quorate.protocol.actor_layout import SECRET
from quorate.protocol.cache_layout import FOLDER
from quorate.protocol.zookeeper import STAT

FEED_EVENT: Final = 0x7176

QUESTION: Final = Struct(">iii13sq")
PAGE_HEAD: Final = Struct(">iiB13sq")
ENTRY_HEAD: Final = Struct(">qii")
PATH_AT: Final = ENTRY_HEAD.size + STAT.size
"""Where the path of an entry begins."""

SCOPE_BYTES: Final = 13
NO_SCOPE: Final = bytes(SCOPE_BYTES)
"""That of a reader without a cursor."""

CLOSING: Final = -1
"""As ``previous``: the node forgets the feed, and answers with an empty body."""

# The flags of a page.
LIVE: Final = 1
LOADING: Final = 2
FIRST: Final = 4  # of a load; what came before is void
LAST: Final = 8  # of a load
BEHIND: Final = 16  # the node has not applied the cursor's zxid; sync, and ask again
NOT_STARTED: Final = 32  # send ``start feeds``, and ask again

_UNDERSCORE: Final = ord("_")
_DOT: Final = ord(".")
_FIND_RESERVED: Final = re.compile(
    b"(?:%b|%b)(?:/|$)" % (FOLDER, re.escape(SECRET.encode()))
).search


def is_reserved(path: bytes) -> bool:
    """Whether feeds leave a path out: it changes without events, or is not for every reader."""
    if path.startswith(b"/zookeeper/") or path == b"/zookeeper":
        return True
    is_suspect = _UNDERSCORE in path or _DOT in path  # every write asks, and the expression is slow
    return is_suspect and _FIND_RESERVED(path) is not None
