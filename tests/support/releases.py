"""The sources of earlier releases, from the repository's history."""

import compileall
import re
import subprocess
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from support import ROOT

LAST = "4e41465d"
"""Release 0.3.0, the only one whose nodes, clients and workers run beside this one's."""

_KEPT = ROOT / "build" / "releases"
_RARELY_RUN = re.compile(
    r"/src/quorate/(checking|fuzzing|lab|learn|mutants|runpage|simulation|testing)/"
)


def extract(commit: str, path: str, place: Path) -> Path:
    """Put a directory of this release below ``place``; skips the test without history."""
    command = ["git", "archive", commit, path]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"the history of this checkout lacks {commit}")
    subprocess.run(["tar", "-x", "--no-same-owner"], cwd=place, input=archive.stdout, check=True)
    return place / path


def release_environ(commit: str) -> dict[str, str]:
    """The variables with which a process runs this release; skips the test without history.

    A commit never changes, so all runs and workers share one copy. It has bytecode, since under
    ``PYTHONDONTWRITEBYTECODE`` each process would compile the sources again.
    """
    if not (_KEPT / commit).exists():
        _KEPT.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=_KEPT) as place:
            extract(commit, "src", Path(place))
            compileall.compile_dir(place, rx=_RARELY_RUN, quiet=1)
            with suppress(OSError):  # another worker was faster
                Path(place, "src").rename(_KEPT / commit)
    assert (_KEPT / commit / "quorate").is_dir()  # or the installed one would run in its place
    return {"PYTHONPATH": str(_KEPT / commit)}
