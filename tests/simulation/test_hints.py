"""The plugin ``support.hints``, as somebody sees it whose change has shifted the seeds."""

from support import hints

pytest_plugins = ["pytester"]

TABLE = "# seeds\nfresh   7  stays\nstale  12  stays too\nnever   1\n"
TESTS = """
import pathlib, pytest
from support.hints import read_hints

@pytest.mark.parametrize("hint", read_hints(pathlib.Path("table.txt")).values())
def test_it(hint):
    hint.search(lambda seed: (seed in (5, 7) and hint.name != "never", 100_000))
"""


def test_a_stale_hint_passes_is_listed_and_is_renewed_only_on_request(pytester):
    """What no seed shows within the bound fails."""
    table = pytester.path / "table.txt"
    table.write_text(TABLE)
    pytester.makepyfile(TESTS)
    for options, expected in (([], TABLE), (["--renew-hints"], TABLE.replace("12", " 5"))):
        result = pytester.runpytest("--disable-plugin-autoload", *options, plugins=[hints])
        result.assert_outcomes(passed=2, failed=1)
        result.stdout.fnmatch_lines(
            ["*none of 12 seeds shows never*", "STALE table.txt: stale * seed 5,*", "*hints: 1;*"]
        )
        assert table.read_text() == expected
