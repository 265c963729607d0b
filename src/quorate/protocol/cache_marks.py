"""How a cache marks its znode, and how a node recalls the copy (``tree/caches/marks.py``).

    request     string path | int step | long token | the note, as the rest
    TAKE        -> int lease in ms, or 0 for no mark | long mzxid | int aversion
                | boolean it is a read too | if so, and the znode exists: buffer data | Stat
    DROP        -> nothing
    RECALL      -> boolean a write would wait | string note of a cache that it would wait for

A token tells the caches of one session apart, and a note names the process. Each step passes
through the log, and may be repeated. A recall is an event of type ``RECALL_EVENT``, whose path is
the token and then the znode's path.
"""

from struct import Struct
from typing import Final

TAKE: Final = 0
DROP: Final = 1
RECALL: Final = 2

RECALL_EVENT: Final = 0x717C
LEASE_MS_MAX: Final = 8_000
"""A restored cluster waits so long for marks that it lacks. The shell waits 10 s for a write."""

AWAITS_COPIES: Final = (
    f"the cluster was restored, and waits up to {LEASE_MS_MAX // 1000} s for old caches before it "
    "serves clients"
)

NOTE_BYTES_MAX: Final = 100
DATA_BYTES_MAX: Final = 512
"""More takes a read of its own, since a node cannot hold back the replies to writes."""

STEP: Final = Struct(">iq")
TAKEN: Final = Struct(">iqi?")
MISSING: Final = (-1, -1)
"""The mzxid and aversion of a znode that does not exist."""
