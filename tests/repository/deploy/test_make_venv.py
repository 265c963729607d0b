"""Which Python ``make`` takes."""

import runpy

import pytest

from support import ROOT

SCRIPT = ROOT / "deploy" / "make_venv.py"
SLOW, QUICK, OLD, BARE = "/a/python3", "/b/python3", "/c/python3", "/d/python3"
ANSWERS = {
    SLOW: ((3, 16), True, 0.015, "/a"),
    QUICK: ((3, 15), True, 0.010, "/b"),
    OLD: ((3, 14), True, 0.001, "/c"),
    BARE: ((3, 15), False, 0.001, "/d"),
}


def choose(*found: str, wanted: str | None = None) -> tuple[str, str]:
    script = runpy.run_path(str(SCRIPT))["choose"]
    script.__globals__.update(ask=ANSWERS.get, candidates=lambda: found)
    return script(wanted)


def test_the_usual_python_is_taken_unless_another_is_much_quicker() -> None:
    """One that is too old or lacks venv is no candidate, however quick."""
    assert choose(QUICK, SLOW) == (QUICK, "")
    assert choose(OLD, BARE, SLOW, QUICK) == (QUICK, f", which was built to run faster than {SLOW}")


def test_one_lucky_run_does_not_keep_the_slower_python() -> None:
    """The speed of a shared host changes from run to run."""
    script, lucky = runpy.run_path(str(SCRIPT))["is_quicker"], [ANSWERS[QUICK]]
    script.__globals__.update(ask=lambda python: lucky.pop() if lucky else ANSWERS[python])
    assert script(QUICK, SLOW)


def test_a_python_that_is_a_sixth_quicker_is_taken() -> None:
    """On some processors an optimised build gains no more than that."""
    script = runpy.run_path(str(SCRIPT))["is_quicker"]
    script.__globals__.update(ask={**ANSWERS, SLOW: ((3, 15), True, 0.0117, "/a")}.get)
    assert script(QUICK, SLOW)


def test_a_python_that_is_named_is_taken() -> None:
    """Nothing is compared then."""
    assert choose(QUICK, wanted=SLOW) == (SLOW, "")


@pytest.mark.parametrize(
    ("found", "expected"),
    [((OLD, BARE), "apt install"), ((OLD,), "3.15 or newer"), ((), "make PYTHON=")],
)
def test_who_has_none_is_told_what_to_do(found: tuple[str, ...], expected: str) -> None:
    """The advice fits what is missing."""
    with pytest.raises(SystemExit, match=expected):
        choose(*found)
