"""docs/known-bugs.md names the scenarios and mutants that exist."""

import known_bugs_page


def test_the_page_is_what_the_tests_say() -> None:
    """The committed page equals the one that ``python tools/known_bugs_page.py`` writes."""
    text = known_bugs_page.PAGE.read_text(encoding="utf-8")
    assert known_bugs_page.renewed(text) == text
