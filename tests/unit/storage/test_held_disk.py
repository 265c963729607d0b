"""Files that are deleted or replaced under an open store are written again."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from quorate.errors import DiskFailed, DiskFull
from quorate.node.disk.file_watch import FileWatch
from quorate.storage import held_disk
from quorate.storage.code_folder import CodeFolder
from quorate.storage.held_disk import HeldDisk
from quorate.storage.real_disk import RealDisk
from support.mutants import must_fail
from support.store_story import Node


class Running:
    """A store with several segments and two snapshots."""

    def __init__(self, path: Path) -> None:
        self.path, self.disk = path, HeldDisk(path)
        self.node = node = Node(self.disk, may_fall_back=True)
        node.open()
        self.files = FileWatch(self.disk, node.store)
        node.persist(node.step(hard_state=b"vote"))
        self.write()
        self.write()

    def write(self) -> None:
        """Begin segments, take a snapshot, recycle segments."""
        for _ in range(12):
            self.node.append(2, 1)
        index = self.node.state.next_index - 10
        self.node.snapshot(index)
        self.node.compact(index)

    def save(self) -> None:
        """Put back what has vanished, and start again."""
        self.files.check_finally()
        self.restart()

    def restart(self) -> None:
        """The story checks that all that was acknowledged is there."""
        self.node.store.close()
        self.disk.close()
        with closing(RealDisk(self.path)) as disk:
            self.node.disk = disk
            self.node.open()
            self.node.store.close()


@pytest.fixture
def running(tmp_path: Path) -> Iterator[Running]:
    found = Running(tmp_path / "data")
    with closing(found.disk):
        yield found


def delete(pattern: str):
    return lambda path: [file.unlink() for file in path.glob(pattern)]


def replace_by_copy(path: Path) -> None:
    shutil.copytree(path.rename(path.with_name("moved")), path)


HARMS = {
    "log": delete("wal-*"),
    "snapshots": delete("snapshot-*"),
    "identity": delete("identity*"),
    "lock": delete("LOCK"),
    "directory": shutil.rmtree,
    "moved": lambda path: path.rename(path.with_name("moved")),
    "replaced": replace_by_copy,
}


@pytest.mark.parametrize("writes_first", [False, True], ids=["noticed at once", "noticed late"])
@pytest.mark.parametrize("harm", HARMS)
def test_nothing_is_lost_before_or_after_the_loss_is_noticed(running, harm, writes_first):
    """Until then the store works on the files that it holds."""
    assert not running.disk.vanished()
    HARMS[harm](running.path)
    assert running.disk.vanished()
    if writes_first:
        running.write()
    running.files.check_finally()
    running.node.append(1, 1)
    assert not running.disk.vanished()
    running.restart()


def test_a_node_that_does_not_put_its_files_back_loses_them(running):
    """The mutant of the rule."""
    delete("wal-*")(running.path)
    must_fail(lambda patches: patches.put(HeldDisk, "put_back", lambda *_: None), running.save)


def test_a_file_in_the_way_is_kept(running):
    """Somebody may have put it there on purpose."""
    (running.path / "identity.q").unlink()
    (running.path / "identity.q").write_bytes(b"theirs")
    running.files.check_finally()
    assert (running.path / "damaged-identity.q").read_bytes() == b"theirs"
    running.restart()


def test_an_older_snapshot_stays_deleted(running):
    """That is how an operator makes space."""
    older, newest = sorted(running.path.glob("snapshot-*"))
    older.unlink()
    running.files.check_finally()
    assert list(running.path.glob("snapshot-*")) == [newest]
    running.write()
    running.restart()


def test_the_kept_code_comes_back_with_the_directory(running):
    """The log's calls may need it."""
    CodeFolder(running.path).write("a.py", b"text")
    running.files.check_finally()
    shutil.rmtree(running.path)
    running.files.check_finally()
    assert CodeFolder(running.path).read("a.py") == b"text"


def test_a_directory_that_another_node_has_taken_is_left_alone(running):
    """The files stay held, and are saved once the place is free."""
    shutil.rmtree(running.path)
    with closing(RealDisk(running.path)) as other:
        with pytest.raises(DiskFailed, match="in use by another process"):
            running.files.check_finally()
        assert other.names() == []
    assert running.files.is_lost
    running.files.check_finally()
    running.restart()


def test_a_save_that_is_cut_short_leaves_no_log_that_ends_early(running, monkeypatch):
    """The newest segment comes first, so that a start would see a gap."""
    segments = sorted(running.path.glob("wal-*"))
    delete("wal-*")(running.path)
    copy = held_disk._copy

    def once(*files):
        if any(running.path.glob("wal-*")):
            raise DiskFull("no space")
        copy(*files)

    with monkeypatch.context() as patch, pytest.raises(DiskFailed, match="no space"):
        patch.setattr(held_disk, "_copy", once)
        running.files.check_finally()
    assert list(running.path.glob("wal-*")) == segments[-1:]
    running.files.check_finally()
    running.restart()


def test_a_good_copy_keeps_its_name_until_it_is_replaced(running, monkeypatch):
    """A crash or a full disk in between must not leave the log without its newest segment."""
    segments = sorted(running.path.glob("wal-*"))
    replace_by_copy(running.path)
    rename = RealDisk.rename

    def watched(disk, old, new):
        assert sorted(running.path.glob("wal-*")) == segments
        rename(disk, old, new)

    with monkeypatch.context() as patch:
        patch.setattr(RealDisk, "rename", watched)
        running.files.check_finally()
    running.restart()


def moves_a_good_copy_away(patches):
    patches.put(HeldDisk, "_keep_aside", lambda disk, name: RealDisk.rename(disk, name, "aside"))


def test_a_good_copy_that_loses_its_name_is_missed(running, monkeypatch):
    """The test above fails without its rule."""
    scenario = test_a_good_copy_keeps_its_name_until_it_is_replaced
    must_fail(moves_a_good_copy_away, lambda: scenario(running, monkeypatch), match="wal-")
