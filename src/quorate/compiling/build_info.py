"""Build information: the source commit, and whether compiled modules are in use.

``hatch_build.py`` stores a wheel's commit in ``COMMIT_FILE``. In a checkout, HEAD is read from
git's files without running git, so uncommitted changes do not show. Elsewhere it is unknown.
"""

import os
import re
from functools import cache
from pathlib import Path

from quorate.compiling.sources import OUTDATED, PACKAGE, VARIABLE, is_compiled, why_unfit

COMMIT_FILE = "commit.txt"
"""In the package's directory."""

_HASH = re.compile(r"[0-9a-f]{40}(?:[0-9a-f]{24})?")
_SHORT = 10


@cache
def commit() -> str:
    """The full hash of the commit that this process runs; empty when it is not known.

    Cached, because a checkout may be updated while the process runs.
    """
    return find_commit(Path(PACKAGE))


def find_commit(package: Path) -> str:
    """The commit of the package in this directory; empty when it is not known."""
    written = _read(package / COMMIT_FILE)
    if _HASH.fullmatch(written):
        return written
    checkout = package.parent.parent
    # Without this file, quorate is vendored in another project's work tree.
    return newest_commit(checkout) if (checkout / "hatch_build.py").is_file() else ""


def newest_commit(checkout: Path) -> str:
    """HEAD of a git work tree; empty if there is none or its format is not supported."""
    git = checkout / ".git"
    if git.is_file():  # a linked work tree or submodule: the file names the git directory
        git = checkout / _read(git).removeprefix("gitdir:").strip()
    head = _read(git / "HEAD")
    if head.startswith("ref:"):
        head = _follow(git, head.removeprefix("ref:").strip())
    return head if _HASH.fullmatch(head) else ""


def _follow(git: Path, reference: str) -> str:
    """The commit that a branch is at."""
    shared = git / (_read(git / "commondir") or ".")
    if found := _read(git / reference) or _read(shared / reference):
        return found
    for line in _read(shared / "packed-refs").splitlines():
        found, _, name = line.partition(" ")
        if name == reference:
            return found
    return ""


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8").strip()
    except OSError, ValueError:
        return ""


def short_commit() -> str:
    """The first characters of the commit, enough to find it; empty when it is not known."""
    return commit()[:_SHORT]


def details() -> str:
    """The suffix of the version string: ``commit 0123456789, compiled``."""
    known = short_commit()
    return f"{f'commit {known}, ' if known else ''}{'' if is_compiled() else 'not '}compiled"


def speed_advice(loop: str) -> list[str]:
    """What slows a node on the event loop of this package, and the remedy."""
    advice = []
    if os.environ.get(VARIABLE):
        advice.append(f"it runs the sources, because {VARIABLE} is set")
    elif not is_compiled():
        reason = why_unfit()
        because = "" if reason in ("", OUTDATED) else f", because {reason}"
        remedy = "`quorate compile` and a restart save much of the CPU"
        advice.append(f"it runs the sources{because} ({remedy})")
    if loop != "uvloop":
        advice.append("it runs without uvloop (pip install 'quorate-raft[fast]')")
    return advice
