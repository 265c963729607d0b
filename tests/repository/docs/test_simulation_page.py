"""docs/guides/simulation.md says what the code does: its tables, its scenario, its commands."""

import re
import subprocess
import sys

import pytest

from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.user_classes.loading import load_machine_test
from quorate.lab.user_classes.workload import workload_of_test
from support import ROOT

PAGE = ROOT / "docs" / "guides/simulation.md"
BANK = ROOT / "examples" / "bank" / "test_bank.py"


def page() -> str:
    return PAGE.read_text(encoding="utf-8")


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", page(), re.MULTILINE | re.DOTALL)


def test_tables_are_those_of_the_code() -> None:
    """Kinds, actions and properties are as the code declares them.

    Asked in a process of its own, where no test has declared any.
    """
    script = (
        "import sys; sys.path.insert(0, sys.argv[1]); import simulation_page as p;"
        "sys.exit(any(p.renewed(page.read_text()) != page.read_text() for page in p.PAGES))"
    )
    done = subprocess.run([sys.executable, "-c", script, str(ROOT / "tools")], check=False)
    assert done.returncode == 0, "write the tables again: python tools/simulation_page.py"


def test_the_scenario_on_the_page_fails_as_it_says() -> None:
    """The small scenario breaks the property that the page names, and not for the sound bank."""
    (text,) = blocks("scenario")
    scenario = parse_scenario(text, "page")
    verdicts = [
        attempt(scenario, workload_of=workload_of_test(load_machine_test(f"{BANK}:{name}")))
        for name in ("FORGETFUL", "BANK")
    ]
    assert isinstance(verdicts[0], Failure)
    assert f"VIOLATION in seed 0: {verdicts[0].broken.name}" in page()
    assert not isinstance(verdicts[1], Failure)


@pytest.mark.long
def test_the_failure_on_the_page_is_what_its_command_prints(tmp_path) -> None:
    """Up to the time and the number of events, which any change of the model moves."""
    shown = page()[page().index("VIOLATION in seed") :]
    again = shown.partition("  again ")[2].splitlines()[0].replace("test_bank.py", str(BANK))
    command = [sys.executable, "-m", *again.split()]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert shown.partition("  when ")[0] in done.stdout
