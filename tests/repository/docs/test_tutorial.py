"""The four parts of the tutorial are followed block by block, and show what their pages show."""

from pathlib import Path

import pytest

from repository.docs.test_readme import BLOCK
from support import ROOT
from support.tutorial_reader import Reader, match

VARYING = {
    "tutorial/cluster": [
        r"node \d leads \(epoch \d+\)",
        r"#ports=.*",
        r"(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d",
        r"(?<=  )[^\s:~]+:(?=\d+  )",  # the host's name
    ],
    "tutorial/failures": [
        r"\d+ ms",
        r"(leader|follower) +0x.*",
        r"\S+(?= leads 3)",
        r"(?<=fence )\d+",
    ],
    "tutorial/objects": [r"(?<=ready: 127.0.0.1:)\d+"],
    # Which calls a seed draws changes with the simulator. Two bookings must remain.
    "tutorial/simulator": [
        r"(?: +\S+ changed from .*\n)+",
        r"'[abc]'",
        r"(?<!nodes )(?<![\d.])\d[\d.]*(?! failed| passed)",
    ],
}


def blocks_of(part: str) -> list[tuple[str, str]]:
    return BLOCK.findall((ROOT / "docs" / f"{part}.md").read_text(encoding="utf-8"))


@pytest.mark.process
@pytest.mark.parametrize("part", VARYING)
def test_a_reader_sees_what_the_page_shows(part: str, tmp_path: Path) -> None:
    """Each part works in an empty directory; the last needs only the class of the third."""
    reader, blocks = Reader(tmp_path, VARYING[part]), blocks_of(part)
    assert [language for language, _ in blocks].count("text") >= 2
    if part == "tutorial/simulator":
        reader.save(blocks_of("tutorial/objects")[0][1])
    reader.follow(blocks)


@pytest.mark.parametrize(
    ("shown", "seen", "fits"),
    [
        ("by 4111\nby 4111", "by 7\nby  7\n", True),
        ("by 4111\nby 4111", "by 7\nby 8\n", False),
        ("by 4112", "by 9", False),
        ("1204 times", "9 times", True),
        ("by 4101", "by 8", False),
        ("3 left", "2 left", False),
        ("begins", "begins\nTraceback", False),
        ("...\nends\n...", "begins\nends", True),
    ],
)
def test_other_output_is_noticed(shown: str, seen: str, fits: bool) -> None:
    """Only blanks, omitted lines and stand-ins may differ; a stand-in keeps its meaning."""
    assert (match(shown, seen, {"4101": "9"}) is not None) == fits
