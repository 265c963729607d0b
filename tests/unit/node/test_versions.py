"""The versions that a node advertises: the release's, unless a test overrides them."""

import pytest

from quorate.errors import SettingsError
from quorate.node.versions import LEVEL_VARIABLE, VARIABLE, highest_level, spoken_versions
from quorate.protocol.peer import PEER_PROTOCOL_VERSION, PEER_PROTOCOL_VERSION_MIN
from quorate.replication.log_state import LEVEL_MAX


def test_the_range_of_the_release_or_of_a_test() -> None:
    """Nothing set: what the code can do. Set: one version, or a range."""
    assert spoken_versions({}) == (PEER_PROTOCOL_VERSION_MIN, PEER_PROTOCOL_VERSION)
    assert spoken_versions({VARIABLE: "7"}) == (7, 7)
    assert spoken_versions({VARIABLE: "2-9"}) == (2, 9)


@pytest.mark.parametrize("text", ["x", "2-", "-2", "3-2", "0", "1-70000", "1-2-3"])
def test_a_range_that_is_none_is_refused(text: str) -> None:
    """A misspelt range must not quietly become another."""
    with pytest.raises(SettingsError, match=VARIABLE):
        spoken_versions({VARIABLE: text})


def test_the_level_of_the_release_or_of_a_test() -> None:
    """A test may only pretend to less than the code can do."""
    assert highest_level({}) == LEVEL_MAX
    assert highest_level({LEVEL_VARIABLE: "0"}) == 0
    for text in ("x", "-1", str(LEVEL_MAX + 1)):
        with pytest.raises(SettingsError, match=LEVEL_VARIABLE):
            highest_level({LEVEL_VARIABLE: text})
