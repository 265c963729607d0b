"""The pages for users describe one release; only the pages on upgrading speak of others."""

import re
from collections.abc import Iterator

import pytest

import quorate
from support import ROOT

ON_UPGRADING = {"docs/operations/compatibility.md", "docs/reference/compatibility.md"}
PAGES = sorted(
    {
        str(page.relative_to(ROOT))
        for pattern in ("README.md", "docs/**/*.md", "deploy/**/*.md", "examples/**/*.md")
        for page in ROOT.glob(pattern)
        if page.parent.name != "internals"
    }
    - ON_UPGRADING
)
DESCRIBE_THE_LEVEL = {
    f"docs/reference/{name}.md" for name in ("settings", "metrics", "events", "api-testing")
}
"""These generated pages list every setting, metric, event and field, also those of the level."""

FOR_UPGRADES = r"(?:feature_level_max|old_calls|class_behaviour|quorate\.behaviour)\b"
ENTRY = re.compile(rf"^\| `{FOR_UPGRADES}.*|^### `?{FOR_UPGRADES}.*(?:\n(?!#).*)*", re.MULTILINE)
"""The row or section of a reference on a name that exists only for upgrades."""

OLD = re.compile(
    r"\b(?:adf6ff7|7f81bcd|d4f4c14a|4e41465d)\b"
    r"|\b(?:earlier|older|old|previous|former) (?:releases?|versions? of quorate|quorate)\b"
    r"|\b(?:level|behaviour) \d\b",
    re.IGNORECASE,
)
LEVEL = re.compile(r"\bfeature levels?\b", re.IGNORECASE)
VERSION = re.compile(r"(?<![\w.])0\.\d\.0(?!\w|\.\d)")
LINK_TARGET = re.compile(r"\]\([^)]*\)")
CONDITIONS = re.compile(r"^Conditions: .*", re.MULTILINE)
"""A measurement names the version that was measured."""


def mentions(text: str, *, may_name_the_level: bool = False) -> Iterator[str]:
    """Each place where a page speaks of another release or of feature levels, with its context."""
    words = " ".join(LINK_TARGET.sub("", ENTRY.sub("", CONDITIONS.sub("", text))).split())
    found = [*OLD.finditer(words), *(() if may_name_the_level else LEVEL.finditer(words))]
    found += (each for each in VERSION.finditer(words) if each[0] != quorate.__version__)
    for each in found:
        yield words[max(0, each.start() - 40) : each.end() + 40]


def test_no_page_for_users_speaks_of_other_releases() -> None:
    """What matters only for an upgrade belongs on the pages on upgrading, or in the changelog."""
    assert len(PAGES) > 80
    found = [
        f"{page}: {place}"
        for page in PAGES
        for place in mentions(
            (ROOT / page).read_text("utf-8"), may_name_the_level=page in DESCRIBE_THE_LEVEL
        )
    ]
    assert found == []


@pytest.mark.parametrize(
    "text",
    [
        "Feeds need the right [feature\nlevel](compatibility.md).",
        "Below level 3, it differs.",
        "Clients of an earlier\nrelease do not.",
        "Nodes of `7f81bcd` have no cap.",
        "Upgrade the clients of 0.2.0.",
        "A class of behaviour 1 differs.",
        "### `feature_level_max`\n\nAt least level 3.\n\n### `next`\n\nFrom level 3.",
    ],
)
def test_a_mention_is_found(text: str) -> None:
    """Neither a line break, nor a link, nor an excused entry before it hides it."""
    assert len(list(mentions(text))) == 1


def test_links_addresses_and_the_present_version_are_no_mentions() -> None:
    """A page may point to the pages on upgrading, and say what to install."""
    text = f"See [this](a.md#from-7f81bcd). Install {quorate.__version__} on 0.0.0.0 or 10.1.0.0."
    assert list(mentions(text)) == []
