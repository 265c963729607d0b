"""The feature levels up to ``LEVEL_MIN``, for the code that applies entries from below it.

A node serves only from ``LEVEL_MIN``, but stored logs begin at level 0, and each of their entries
must do what it did then: a write that was refused for its level must be refused again. Only code
that runs during such a replay compares a level with these constants.
"""

from typing import Final

LEVEL_WITH_DATES: Final = 1
"""From this level on, the date is separate from the monotonic entry time."""

LEVEL_WITH_RECIPE_PATHS: Final = 2
"""From this level on, a create may have ``RECIPE_MODE``."""

LEVEL_WITH_COUNTERS: Final = 2
"""From this level on, a create may have ``COUNTER_MODE``."""

LEVEL_WITH_FLOORS: Final = 3
"""From this level on, every member can apply a floor and its wait (``zxid_floor.py``), and shipped
classes raise their counters above it."""

LEVEL_WITH_REFUSALS: Final = 2
"""From this level on, an exactly-once write over the cap on data is logged as ``OVER_CAP``."""

LEVEL_WITH_GROUPS: Final = 2
"""From this level on, a multi may have ``unchanged`` parts, and a cluster may be a group."""

LEVEL_WITH_MERGING: Final = 2
"""From this level on, a znode may take the deltas of a merging value."""

LEVEL_WITH_ORDER: Final = 3
"""From this level on, no write with an ordered serial is executed behind one that was put off."""

LEVEL_WITH_RUNNERS: Final = 3
"""From this level on, users' classes run in runners, and the log has the effects of their calls."""

LEVEL_WITH_IMPORTS: Final = 3
"""From this level on, an object may get the state that a backup had, and a setACL name a czxid."""

LEVEL_WITH_BUSY_MOVES: Final = 3
"""From this level on, a move or spread begins although transactions keep its path locked."""

LEVEL_WITH_DISMISSALS: Final = 3
"""From this level on, the seal of a forced move ends the sessions that cannot follow it."""

LEVEL_WITH_LONG_CUTS: Final = 3
"""From this level on, the commit wait of a cut may be longer than ``SHORT_WAIT_MS``."""

LEVEL_WITH_RECONCILING: Final = 3
"""Groups have doubts about their maps, and reconcile them."""

LEVEL_WITH_FEEDS: Final = 3
"""From this level on, a client may have the nodes keep their recent changes for feeds."""

LEVEL_WITH_EPHEMERALS_MAX: Final = 3
"""From this level on, a session has at most ``EPHEMERALS_MAX`` ephemeral znodes."""

LEVEL_WITH_AMENDMENTS: Final = 3
"""From this level on, a group pins paths and ends spreads (``tree/groups/amendments.py``)."""

LEVEL_WITH_ACCESS: Final = 3
"""From this level on, a tree may have an access policy (``tree/access/gate.py``)."""
