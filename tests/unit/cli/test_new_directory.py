"""Directories for members of a new cluster."""

from pathlib import Path

import pytest

from quorate.cli.common.new_directory import describe_member, make_directory
from quorate.errors import UsageError
from quorate.storage.transplant import Source


def test_nothing_is_written_into_a_directory_that_holds_something(tmp_path: Path) -> None:
    """Whoever named it by mistake finds it as it was."""
    (tmp_path / "notes.txt").write_text("precious")
    with pytest.raises(UsageError, match="not empty"):
        make_directory(tmp_path, describe_member(1, "1=a:1"), Source(b"o" * 16, None, []))
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]
