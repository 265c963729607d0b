"""docs/guides/applications.md lists the files of examples/applications. tests/faults runs them."""

import shutil
import subprocess
from pathlib import Path

import pytest

from faults.guide.machines import PAGE
from faults.guide.stage import EXAMPLES, QUICKER
from repository.docs.test_readme import BLOCK
from support.harness import PATIENCE

FILES = {path.name: path.read_text() for path in EXAMPLES.iterdir() if path.is_file()}


def test_the_listings_are_the_files() -> None:
    """Each block is the file that its first line names, and only the stand-in is left out."""
    listings = [code for _, code in BLOCK.findall(PAGE.read_text(encoding="utf-8"))]
    files = [f"# {name}\n{text}" for name, text in FILES.items() if name != "billing.py"]
    assert sorted(listings) == sorted(files)


def test_each_period_that_the_tests_shorten_is_in_a_program() -> None:
    """A program that was reworded would otherwise keep its period of a minute."""
    assert [words for words in QUICKER if words not in "".join(FILES.values())] == []


def test_a_job_in_fastapi_takes_five_lines() -> None:
    """They lie between the job itself and the application."""
    text = FILES["fastapi_app.py"]
    between = text.partition("billing.send_invoices(run.due)")[2].partition("app = FastAPI(")[0]
    assert "client.job(" in between
    assert len(list(filter(None, between.splitlines()))) <= 5


@pytest.mark.long
@pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="no systemd-analyze here: make applications"
)
def test_systemd_understands_the_units(tmp_path: Path) -> None:
    """No unknown key, no bad value, and the timer finds its service."""
    units = [name for name in FILES if name.endswith((".service", ".timer"))]
    for name in units:
        (tmp_path / name).write_text(FILES[name].replace("/opt/quorate/bin/quorate", "/bin/true"))
    done = subprocess.run(
        ["systemd-analyze", "verify", "--user", "--man=no", *units],
        cwd=tmp_path,
        env={"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path), "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
    )
    about_ours = [line for line in done.stderr.splitlines() if any(name in line for name in units)]
    assert (done.returncode, about_ours) == (0, []), done.stderr


@pytest.mark.parametrize(
    ("page", "example"), [("guides/celery.md", "beat"), ("guides/django.md", "django_shop")]
)
def test_the_listings_of_a_frameworks_page_are_files_of_its_example(
    page: str, example: str
) -> None:
    """tests/process/applications runs those. A listing may be a part of its file."""
    listings = BLOCK.findall((PAGE.parents[1] / page).read_text(encoding="utf-8"))
    assert listings
    for _, code in listings:
        first, _, text = code.partition("\n")
        assert text in (EXAMPLES.with_name(example) / first.removeprefix("# ")).read_text(), first
