"""How ``tools/playground_site.py`` gets Pyodide, with a script in the place of npm."""

from hashlib import sha256

import playground_site
import pytest
from playground_site import VERSION, PyodideMissingError, pyodide_archive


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
