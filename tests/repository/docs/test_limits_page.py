"""docs/reference/limits.md and docs/reference/zookeeper-commands.md say what the code does."""

import re

from quorate.node.settings.client_limits import LIMIT_SETTINGS
from quorate.protocol.four_letter import ALLOWED_WORDS, WORDS
from quorate.service.monitoring.counters import REASONS
from support import ROOT

DOCS = ROOT / "docs"
ROW = re.compile(r"^\| (`.*?) \| (.*?) \| (.*?) \|$", re.MULTILINE)


def test_every_limit_is_in_the_table() -> None:
    """In the order of ``--help``, and with reasons that the log gives."""
    text = (DOCS / "reference/limits.md").read_text(encoding="utf-8")
    told = re.findall(r"^\| \[`(\w+)`\]\(settings\.md#\1\) \|", text, re.MULTILINE)
    assert told == [setting.key for setting in LIMIT_SETTINGS if setting.key != "four_letter_words"]
    reasons = re.findall(r"\*((?:too|no|its)\s[^*]+)\*", text)
    assert {" ".join(reason.split()) for reason in reasons} <= set(REASONS)


def test_every_word_is_in_the_table_with_whether_it_is_answered() -> None:
    """By default, that is; ``kill`` never."""
    text = (DOCS / "reference/zookeeper-commands.md").read_text(encoding="utf-8")
    told = {
        word.encode(): answered
        for words, _, answered in ROW.findall(text)
        for word in re.findall(r"`(\w{4})`", words)
    }
    assert set(told) == WORDS
    assert {word for word, answered in told.items() if answered == "yes"} == ALLOWED_WORDS
    assert told[b"kill"] == "never"
