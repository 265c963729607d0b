"""A removed node's files are kept, and it joins anew only with another ticket."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from quorate.errors import DiskFailed
from quorate.node.removed_directory import (
    has_been_member,
    is_half_moved,
    is_wanted_again,
    save_ticket,
    set_aside,
)
from quorate.storage.identity import Identity, refuse_foreign, save_identity
from quorate.storage.notes import REMOVED_NAME, retire
from quorate.storage.real_disk import RealDisk


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[RealDisk]:
    with closing(RealDisk(tmp_path)) as opened:
        save_identity(opened, Identity(b"c" * 16, 4, bytes(16)))
        save_ticket(opened, "first")
        yield opened


def test_only_another_ticket_brings_a_removed_node_back(disk: RealDisk) -> None:
    """A member stays whatever its ticket; a restart alone does not undo a removal."""
    assert not is_wanted_again(disk, "second")
    retire(disk, REMOVED_NAME, "removed")
    assert [is_wanted_again(disk, each) for each in ("", "first", "second")] == [False, False, True]


@pytest.mark.parametrize("renames", range(5))
def test_setting_aside_goes_on_after_a_crash(
    disk: RealDisk, monkeypatch: pytest.MonkeyPatch, renames: int
) -> None:
    """Wherever it stopped, all files end up in one folder, and the directory counts as empty."""
    retire(disk, REMOVED_NAME, "removed")
    names, rename, left = disk.names(), Path.rename, iter(range(renames))
    (disk.path / "lost+found").mkdir()

    def rename_a_few(path: Path, target: Path) -> Path:
        if next(left, None) is None:
            raise OSError("power")
        return rename(path, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", rename_a_few)
        with pytest.raises(DiskFailed):
            set_aside(disk)
    assert is_half_moved(disk.path)
    folder = set_aside(disk)
    assert sorted(file.name for file in folder.iterdir()) == names
    assert disk.names() == [".removed-4", "lost+found"]
    assert has_been_member(disk.path)
    assert not is_half_moved(disk.path)
    refuse_foreign(disk.names())


def test_the_archive_is_emptied(disk: RealDisk) -> None:
    """The new node neither continues it nor lacks its space; other programs' files stay."""
    for name in ("wal-0000000000000001.q", "notes.txt"):
        disk.folder("archive").touch(name)
    set_aside(disk)
    assert not list(disk.path.rglob("wal-*"))
    assert disk.folder("archive").names() == ["notes.txt"]
    refuse_foreign(disk.names())


def test_older_files_of_the_same_id_are_kept(disk: RealDisk) -> None:
    """A restored cluster gives the same ids again."""
    first = set_aside(disk)
    save_identity(disk, Identity(b"d" * 16, 4, bytes(16)))
    assert set_aside(disk) != first
    assert (first / "ticket").exists()
