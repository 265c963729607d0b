"""Which commit runs: read from a wheel's file or from git's own, and otherwise left out."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from quorate import __version__
from quorate.cli.main import cli
from quorate.compiling import build_info

OLD, NEW = "0" * 39 + "1", "0" * 39 + "2"


@pytest.fixture
def package(tmp_path: Path) -> Path:
    """The package's directory in a checkout that git knows nothing of yet."""
    (tmp_path / "hatch_build.py").touch()
    package = tmp_path / "src" / "quorate"
    package.mkdir(parents=True)
    return package


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{text}\n")


def test_the_branch_that_is_checked_out(package: Path, tmp_path: Path) -> None:
    """A branch has a file of its own, or a line among the packed ones; the file is newer."""
    git = tmp_path / ".git"
    write(git / "HEAD", "ref: refs/heads/main")
    assert build_info.find_commit(package) == ""
    write(
        git / "packed-refs",
        f"# pack-refs with: peeled\n{NEW} refs/heads/main2\n{OLD} refs/heads/main",
    )
    assert build_info.find_commit(package) == OLD
    write(git / "refs" / "heads" / "main", NEW)
    assert build_info.find_commit(package) == NEW
    write(git / "HEAD", OLD)  # detached
    assert build_info.find_commit(package) == OLD


def test_a_linked_work_tree(package: Path, tmp_path: Path) -> None:
    """Its .git is a file, and branches are where the first work tree has them."""
    main = tmp_path / "elsewhere" / ".git"
    write(main / "refs" / "heads" / "topic", NEW)
    write(main / "worktrees" / "x" / "HEAD", "ref: refs/heads/topic")
    write(main / "worktrees" / "x" / "commondir", "../..")
    write(tmp_path / ".git", f"gitdir: {main / 'worktrees' / 'x'}")
    assert build_info.find_commit(package) == NEW


def test_what_a_wheel_says_counts(package: Path, tmp_path: Path) -> None:
    """Nothing is looked up around an installed package, which may lie in another project."""
    write(tmp_path / ".git" / "HEAD", OLD)
    write(package / build_info.COMMIT_FILE, NEW)
    assert build_info.find_commit(package) == NEW
    (package / build_info.COMMIT_FILE).unlink()
    (tmp_path / "hatch_build.py").unlink()
    assert build_info.find_commit(package) == ""


def test_a_node_without_uvloop_is_told_the_extra() -> None:
    """The extra also brings ISA-L, which ``pip install uvloop`` would leave out."""
    assert "quorate-raft[fast]" in build_info.speed_advice("asyncio")[-1]
    assert "[fast]" not in "".join(build_info.speed_advice("uvloop"))


def test_the_version_command_keeps_its_first_line(monkeypatch: pytest.MonkeyPatch) -> None:
    """Programs read the first line; commit and compiled or not follow it."""
    monkeypatch.setattr(build_info, "commit", lambda: NEW)
    first, second = CliRunner().invoke(cli, ["--version"]).output.splitlines()
    assert first == f"quorate, version {__version__}"
    assert second.startswith(f"commit {NEW[:10]}, ")
    monkeypatch.setattr(build_info, "commit", lambda: "")
    assert "commit" not in CliRunner().invoke(cli, ["--version"]).output
