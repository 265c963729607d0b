"""What only the real disk has: locks, modes, errno."""

import errno
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.errors import DiskFailed, OutOfResources, Unreadable, WrongDirectory
from quorate.storage import real_disk
from quorate.storage.read_only import ReadOnlyDisk
from quorate.storage.real_disk import RealDisk


def test_a_new_data_directory_is_private(tmp_path):
    """Nobody but the owner may look into a data directory, or into its files."""
    disk = RealDisk(tmp_path / "deep" / "data")
    disk.open("a", create=True).close()
    assert stat.S_IMODE((tmp_path / "deep" / "data").stat().st_mode) == 0o700
    assert stat.S_IMODE((tmp_path / "deep" / "data" / "a").stat().st_mode) == 0o600
    disk.close()


def test_every_name_on_the_way_to_a_new_directory_is_durable(tmp_path, monkeypatch):
    """A directory above it that is lost with the power takes all votes with it."""
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    RealDisk(tmp_path / "new" / "deep" / "data").close()
    above = [tmp_path / "new" / "deep", tmp_path / "new", tmp_path]
    assert synced == [path.stat().st_ino for path in above]
    RealDisk(tmp_path / "new" / "deep" / "data").close()
    assert len(synced) == 3


def test_a_second_holder_is_refused_with_the_first_ones_pid(tmp_path):
    """Two processes never share a data directory."""
    disk = RealDisk(tmp_path)
    with pytest.raises(WrongDirectory, match=rf"in use by another process \(pid {os.getpid()}\)"):
        RealDisk(tmp_path)
    disk.close()
    RealDisk(tmp_path).close()


def test_another_process_is_refused(tmp_path):
    """The lock holds between processes and goes with its holder."""
    code = "import sys; from quorate.storage.real_disk import RealDisk; RealDisk(sys.argv[1])"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}

    def start() -> subprocess.CompletedProcess:
        command = [sys.executable, "-c", code, str(tmp_path)]
        return subprocess.run(command, check=False, capture_output=True, env=environment, text=True)

    disk = RealDisk(tmp_path)
    refused = start()
    assert refused.returncode != 0
    assert "WrongDirectory" in refused.stderr
    disk.close()
    assert start().returncode == 0
    RealDisk(tmp_path).close()


@pytest.mark.parametrize("call", ["pread", "pwrite", "fdatasync", "ftruncate", "fstat"])
def test_every_os_error_becomes_disk_failed_and_names_the_file(tmp_path, monkeypatch, call):
    """Operation, file and errno are in the message; nothing is retried."""
    disk = RealDisk(tmp_path)
    file = disk.open("wal.q", create=True)
    calls = []

    def fail(*arguments, **keywords):
        calls.append(call)
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, call, fail)
    act = {
        "pread": lambda: file.read(0, 1),
        "pwrite": lambda: file.write(0, b"x"),
        "fdatasync": file.sync,
        "ftruncate": lambda: file.truncate(0),
        "fstat": file.size,
    }[call]
    with pytest.raises(DiskFailed, match=r"wal\.q( at byte 0)?: Input/output error \(EIO\)"):
        act()
    assert calls == [call]
    monkeypatch.undo()
    disk.close()


def test_a_full_disk_says_so(tmp_path, monkeypatch):
    """ENOSPC reaches people by name."""
    disk = RealDisk(tmp_path)
    file = disk.open("wal.q", create=True)

    def full(*arguments):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "pwrite", full)
    with pytest.raises(DiskFailed, match="ENOSPC"):
        file.write(0, b"x")
    monkeypatch.undo()
    disk.close()


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENFILE])
def test_a_file_waits_for_its_descriptor_while_strangers_are_refused(tmp_path, monkeypatch, code):
    """The log may need a new file in the very moment in which a crowd was let in."""
    disk = RealDisk(tmp_path)
    waits, lacks = [], []

    def crowded(call):
        def try_it(*arguments, **keywords):
            if lacks:
                raise OSError(lacks.pop(), os.strerror(code))
            return call(*arguments, **keywords)

        return try_it

    monkeypatch.setattr(real_disk, "sleep", waits.append)
    monkeypatch.setattr(os, "open", crowded(os.open))
    monkeypatch.setattr(os, "listdir", crowded(os.listdir))
    lacks += [code] * 3
    disk.open("wal.q", create=True).close()
    assert len(waits) == 3
    lacks += [code] * 2
    assert disk.names() == ["wal.q"]
    assert len(waits) == 5
    lacks += [code] * 1_000
    with pytest.raises(OutOfResources):
        disk.open("wal.q")
    assert sum(waits) < 2
    monkeypatch.undo()
    disk.close()


def test_short_reads_and_writes_are_continued(tmp_path, monkeypatch):
    """The operating system may do less than it was asked to."""
    disk = RealDisk(tmp_path)
    file = disk.open("a", create=True)
    pwrite, pread = os.pwrite, os.pread
    monkeypatch.setattr(os, "pwrite", lambda fd, data, at: pwrite(fd, bytes(data[:3]), at))
    file.write(0, b"0123456789")
    monkeypatch.setattr(os, "pread", lambda fd, size, at: pread(fd, min(size, 4), at))
    assert file.read(0, 100) == b"0123456789"
    assert file.read(2, 6) == b"234567"
    monkeypatch.undo()
    disk.close()


@pytest.mark.parametrize("name", ["../x", "a/b", "", ".hidden", "LOCK", "x" * 101, "ü"])
def test_names_are_flat_and_plain(tmp_path, name):
    """A name can never leave the directory."""
    disk = RealDisk(tmp_path)
    with pytest.raises(AssertionError):
        disk.open(name, create=True)
    disk.close()


def test_a_file_in_place_of_the_directory_is_an_error(tmp_path):
    """The message names the path."""
    (tmp_path / "file").write_text("")
    with pytest.raises(DiskFailed, match="file"):
        RealDisk(tmp_path / "file")


def test_symbolic_links_are_not_followed(tmp_path):
    """A planted link cannot redirect the log."""
    (tmp_path / "target").write_text("secret")
    disk = RealDisk(tmp_path / "data")
    (tmp_path / "data" / "wal.q").symlink_to(tmp_path / "target")
    with pytest.raises(DiskFailed, match="ELOOP"):
        disk.open("wal.q")
    disk.close()


@pytest.mark.skipif(not Path("/proc/self/mem").exists(), reason="needs a file that gives EIO")
def test_tools_for_damaged_directories_pass_over_what_cannot_be_read():
    """A bad sector is Unreadable for them as for a node; another error would end the tool."""
    file = ReadOnlyDisk(Path("/proc/self")).open("mem")  # nothing is mapped at address 0
    with pytest.raises(Unreadable, match="mem at byte 0"):
        file.read(0, 1)
    file.close()


def test_a_directory_that_is_looked_at_cannot_be_changed(tmp_path):
    """Not even by mistake: its files are open for reading only."""
    (tmp_path / "wal.q").write_bytes(b"old")
    file = ReadOnlyDisk(tmp_path).open("wal.q")
    with pytest.raises(DiskFailed, match="EBADF"):
        file.write(0, b"new")
    file.close()
    assert (tmp_path / "wal.q").read_bytes() == b"old"
    assert [path.name for path in tmp_path.iterdir()] == ["wal.q"]


@pytest.fixture
def has_rwf_dsync(monkeypatch):
    """A Python that was built against an old C library lacks the flag."""
    monkeypatch.setattr(real_disk, "_HAS_WRITE_THROUGH", True)


def refuse_write_through(monkeypatch, code):
    """Make ``pwritev`` fail; return the list of the calls to it and to ``fdatasync``."""
    calls = []

    def pwritev(*_):
        calls.append("pwritev")
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "pwritev", pwritev)
    monkeypatch.setattr(os, "fdatasync", lambda _: calls.append("fdatasync"))
    return calls


@pytest.mark.parametrize("code", [errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL, errno.EPERM])
@pytest.mark.usefixtures("has_rwf_dsync")
def test_without_rwf_dsync_every_write_is_synced_separately(tmp_path, monkeypatch, code):
    """The flag is tried once."""
    with (tmp_path / "wal").open("wb") as opened:
        file = real_disk.RealFile(opened.fileno(), "wal")
        calls = refuse_write_through(monkeypatch, code)
        file.write_through(0, b"ab")
        file.write_through(2, b"cd")
    assert calls == ["pwritev", "fdatasync", "fdatasync"]
    assert (tmp_path / "wal").read_bytes() == b"abcd"


@pytest.mark.parametrize(("code", "has_worked"), [(errno.EIO, False), (errno.EINVAL, True)])
@pytest.mark.usefixtures("has_rwf_dsync")
def test_a_failed_durable_write_is_not_tried_again(tmp_path, monkeypatch, code, has_worked):
    """A second sync could succeed although the kernel has dropped the pages."""
    with (tmp_path / "wal").open("wb") as opened:
        file = real_disk.RealFile(opened.fileno(), "wal")
        if has_worked:
            monkeypatch.setattr(os, "pwritev", lambda *_: 2)
            file.write_through(0, b"ab")
        calls = refuse_write_through(monkeypatch, code)
        with pytest.raises(DiskFailed):
            file.write_through(2, b"cd")
    assert calls == ["pwritev"]
