"""docs/internals/acceptance.md says which test shows which claim, and says it truly."""

import acceptance
import pytest

from support.tidy.source import Source, python_sources

PLANTED = Source.parse(
    "tests/unit/test_planted.py",
    "def test_ra_" + "3_old_term():\n"
    "    'Shows " + "ZK" + "-12 too.'\n"
    "def test_rather_3(): 'No id here.'\n",
)


@pytest.mark.long
def test_the_page_is_what_the_tests_say() -> None:
    """The committed page equals the generated one; ``make acceptance`` writes it again."""
    assert acceptance.PAGE.read_text(encoding="utf-8") == acceptance.current_page()


@pytest.mark.long
def test_tests_name_only_points_on_the_list() -> None:
    """An id that stands in no list proves nothing; a typing error is found here."""
    points = acceptance.read_points(acceptance.POINTS.read_text(encoding="utf-8"))
    assert sorted(acceptance.shown_by(python_sources("tests/")).keys() - points.keys()) == []


def test_ids_are_found_in_names_and_docstrings_only() -> None:
    """The collector sees both forms, and the page names the test."""
    found = acceptance.shown_by([PLANTED])
    assert found == {
        "RA-" + "3": ["tests/unit/test_planted.py::test_ra_" + "3_old_term"],
        "ZK-" + "12": ["tests/unit/test_planted.py::test_ra_" + "3_old_term"],
    }
    assert "test_ra_" + "3_old_term" in acceptance.page({"RA-3": "Claim."}, found)


def test_every_id_on_the_list_is_recognised() -> None:
    """In a name and in a docstring, whatever its prefix."""
    for point in acceptance.read_points(acceptance.POINTS.read_text(encoding="utf-8")):
        name = f"test_{point.lower().replace('-', '_')}_holds"
        assert (
            acceptance.ids_in(name, "") == acceptance.ids_in("", f"{point}: it holds.") == {point}
        )


def test_a_point_without_a_test_fails_the_generator() -> None:
    """Unless it is declared as not built."""
    with pytest.raises(SystemExit, match="no test shows RA-4"):
        acceptance.page({"RA-3": "Claim.", "RA-4": "Other."}, acceptance.shown_by([PLANTED]))
    assert "| nothing to show |" in acceptance.page({"ZB-0": "Groups. Not built: why."}, {})


@pytest.mark.parametrize("text", ["'RA-3'", "@pytest.mark.xfail()\ndef test_it(): 'RA-3'"])
def test_an_id_alone_shows_nothing(text: str) -> None:
    """It takes a test that must pass."""
    assert acceptance.shown_by([Source.parse("tests/test_it.py", text)]) == {}
