"""The peer protocol versions and the feature level that this process advertises.

They are the release's (``protocol/peer.py``), unless a mixed-version test overrides them with
``QUORATE_TEST_PEER_VERSIONS`` or ``QUORATE_TEST_LEVEL`` (docs/internals/wal-format.md). These
are not settings, because a real node must not advertise what it cannot do.
"""

from collections.abc import Mapping

from quorate.errors import SettingsError
from quorate.events import VERSIONS_PRETENDED
from quorate.protocol.peer import PEER_PROTOCOL_VERSION, PEER_PROTOCOL_VERSION_MIN
from quorate.replication.log_state import LEVEL_MAX

VARIABLE = "QUORATE_TEST_PEER_VERSIONS"
LEVEL_VARIABLE = "QUORATE_TEST_LEVEL"
_VERSION_MAX = 0xFFFF


def spoken_versions(environ: Mapping[str, str]) -> tuple[int, int]:
    """The lowest and the highest version to offer.

    Raises:
        SettingsError: the variable is not a valid range.
    """
    text = environ.get(VARIABLE)
    if not text:
        return PEER_PROTOCOL_VERSION_MIN, PEER_PROTOCOL_VERSION
    lowest, dash, highest = text.partition("-")
    if not lowest.isdecimal() or not (highest.isdecimal() or not dash):
        raise SettingsError(f"environment {VARIABLE}: {text!r} is not like 2 or 2-3")
    low, high = int(lowest), int(highest or lowest)
    if not 1 <= low <= high <= _VERSION_MAX:
        raise SettingsError(f"environment {VARIABLE}: {text!r} is not a range of versions")
    VERSIONS_PRETENDED.log(variable=VARIABLE, low=low, high=high)
    return low, high


def highest_level(environ: Mapping[str, str]) -> int:
    """The highest feature level that this node advertises.

    Raises:
        SettingsError: the variable is not a supported level.
    """
    text = environ.get(LEVEL_VARIABLE)
    if not text:
        return LEVEL_MAX
    if not text.isdecimal() or int(text) > LEVEL_MAX:
        raise SettingsError(f"environment {LEVEL_VARIABLE}: {text!r} is not 0 to {LEVEL_MAX}")
    return int(text)
