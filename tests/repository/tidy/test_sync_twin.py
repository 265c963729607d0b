"""The blocking client is what its asyncio twin says, word for word."""

import sys
from collections import Counter
from pathlib import Path

import pytest
import sync_twin


@pytest.mark.skipif(
    not Path(sys.executable).with_name("ruff").exists(),
    reason="ruff is not installed beside python",
)
@pytest.mark.parametrize("name", sync_twin.NAMES)
def test_the_blocking_client_is_up_to_date(name: str) -> None:
    """Nobody changed one twin alone."""
    written = (sync_twin.SOURCE / "sync" / name).read_text(encoding="utf-8")
    assert written == sync_twin.twin(name), "run: make generated"


def test_every_rule_of_translation_is_used() -> None:
    """A rule that changes nothing any more is taken out, and nothing of asyncio is left over."""
    used: Counter[str] = Counter()
    texts = [
        sync_twin.translate((sync_twin.SOURCE / name).read_text(encoding="utf-8"), used)
        for name in sync_twin.NAMES
    ]
    assert [pattern for pattern, _ in sync_twin.RULES if not used[pattern]] == []
    assert not any(word in text for text in texts for word in ("async", "await", "Async"))
