"""How ``tools/playground_site.py`` gets Pyodide, and which sources it gives it."""

import subprocess
import sys
import tomllib
from hashlib import sha256
from pathlib import Path

import playground_site
import pytest
from playground_site import VERSION, PyodideMissingError, pyodide_archive

from support import ROOT
from support.harness import environment


@pytest.fixture
def npm(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(playground_site, "SHA256", sha256(b"right\n").hexdigest())

    def install(script):
        (tmp_path / "npm").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "npm").chmod(0o755)

    return install


def test_pyodide_is_fetched_once_and_again_if_damaged(npm, tmp_path):
    """With a good copy, npm is not needed."""
    npm(f"echo right > pyodide-{VERSION}.tgz")
    archive = pyodide_archive(tmp_path / "cache")
    archive.write_text("torn")
    assert pyodide_archive(tmp_path / "cache").read_text() == "right\n"
    npm("exit 1")
    assert pyodide_archive(tmp_path / "cache") == archive


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (None, "not installed"),
        ("exit 1", "cannot fetch"),
        (f"echo wrong > pyodide-{VERSION}.tgz", "SHA-256"),
    ],
)
def test_a_missing_or_different_pyodide_is_refused(npm, tmp_path, script, cause):
    """The error says what to do, and nothing is kept."""
    if script:
        npm(script)
    with pytest.raises(PyodideMissingError, match=f"{cause}.*Run `npm pack"):
        pyodide_archive(tmp_path / "cache")
    assert list(tmp_path.glob("cache/*")) == []


LIST_LOADED = """
import playground_site
playground_site.use_sources()
from quorate.lab.lessons.playground import menu
menu()
print(*playground_site.loaded_files().values(), sep="\\n")
"""


def expand(pattern):
    """The Python files that a pattern of ruff matches; it has one pair of braces at most."""
    before, _, rest = pattern.partition("{")
    choices, _, after = rest.partition("}")
    for choice in choices.split(","):
        yield from ROOT.glob(f"{before}{choice}{after}".replace("**", "**/*.py"))


@pytest.mark.long
def test_exactly_the_files_that_the_playground_loads_keep_the_syntax_of_its_python():
    """The linter holds them to it. A new process lists them, since this one has imported more."""
    done = subprocess.run(
        [sys.executable, "-c", LIST_LOADED],
        cwd=ROOT / "tools",
        env=environment(),
        capture_output=True,
        text=True,
        check=True,
    )
    loaded = set(map(Path, done.stdout.splitlines()))
    versions = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ruff"]
    patterns = [it for it, to in versions["per-file-target-version"].items() if to == "py314"]
    assert {file for pattern in patterns for file in expand(pattern)} == loaded
