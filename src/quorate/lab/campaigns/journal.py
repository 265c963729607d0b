"""The journal of a campaign: a file with the verdict of each seed, from which it resumes.

Each line is a JSON object. The first says what decides the verdicts: the options, and hashes of
quorate's sources and of the user's code. Each other line is a verdict, as ``as_dict`` writes it.

Invariants:
    * a file that is refused is not changed
    * one process at a time has the file, except on Windows
    * a violation is on the disk before ``add`` returns
"""

import errno
import json
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, BinaryIO

from quorate.errors import BadInput, QuorateError, UsageError
from quorate.lab.campaigns.sources import quorate_hash
from quorate.lab.campaigns.trial import Failure, Verdict, verdict_of
from quorate.platforms import IS_POSIX, sync

if IS_POSIX:
    import fcntl

LINE_BYTES_MAX = 64 << 20
_KIND = "quorate simulate run"
_ADVICE = "name another file"


class JournalFailed(QuorateError):
    """A verdict could not be written; those before it are kept."""


class Journal:
    """An open journal.

    Attributes:
        verdicts: those that it had when it was opened, by seed.
    """

    def __init__(self, path: Path, descriptor: int, verdicts: dict[int, Verdict]) -> None:
        self._path = path
        self._descriptor = descriptor
        self.verdicts = verdicts

    def add(self, verdict: Verdict) -> None:
        """Append a verdict.

        Raises:
            JournalFailed: the disk is full, for example.
        """
        self._append(_line(verdict.as_dict()), is_durable=isinstance(verdict, Failure))

    def _append(self, data: bytes, *, is_durable: bool) -> None:
        try:
            while data:
                data = data[os.write(self._descriptor, data) :]
            if is_durable:
                sync(self._descriptor)
        except OSError as error:
            raise JournalFailed(f"cannot write {self._path}: {error.strerror}") from None


@contextmanager
def open_journal(path: Path, options: dict[str, Any], code_hash: str) -> Iterator[Journal]:
    """Create a journal, or read it and cut off a last line that a crash has torn.

    Raises:
        UsageError: the file is no journal, or is damaged, in use, or of other options or code.
    """
    head = {"journal": _KIND, "options": options, "quorate": quorate_hash(), "code": code_hash}
    with ExitStack() as stack:
        try:
            if path.exists() and not path.is_file():
                raise UsageError(f"{path} is not a regular file; {_ADVICE}")
            path.parent.mkdir(parents=True, exist_ok=True)
            file = stack.enter_context(path.open("a+b"))
            _lock(file, path)
            file.seek(0)
            verdicts, size = _read(file, path, head)
            if size < file.tell():
                file.truncate(size)
        except OSError as error:
            raise UsageError(f"cannot use {path} as a journal: {error.strerror}") from None
        journal = Journal(path, file.fileno(), verdicts)
        if not size:
            journal._append(_line(head), is_durable=True)  # noqa: SLF001
        yield journal


def _lock(file: BinaryIO, path: Path) -> None:
    """Not ``flock``: the forks of a process pool would keep that after the campaign is killed."""
    try:
        if IS_POSIX:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EAGAIN):
            raise
        raise UsageError(f"another campaign is writing {path}; stop it, or {_ADVICE}") from None


def _line(fields: dict[str, Any]) -> bytes:
    return json.dumps(fields).encode() + b"\n"


def _read(file: BinaryIO, path: Path, head: dict[str, Any]) -> tuple[dict[int, Verdict], int]:
    """The verdicts, and the size of the whole lines."""
    verdicts: dict[int, Verdict] = {}
    first = file.readline(LINE_BYTES_MAX)
    if not first.endswith(b"\n") and _line(head).startswith(first):
        return verdicts, 0
    _check_head(first, path, head)
    size = len(first)
    for number, line in enumerate(iter(lambda: file.readline(LINE_BYTES_MAX), b""), 2):
        if not line.endswith(b"\n") and len(line) < LINE_BYTES_MAX:
            break
        size += len(line)
        if line.isspace():
            continue
        try:
            verdict = verdict_of(json.loads(line))
            verdicts[verdict.seed] = verdict
        except ValueError, TypeError, KeyError, RecursionError:
            reason = "this line is not a verdict; delete it, and its seed runs again"
            raise BadInput(str(path), number, reason) from None
    return verdicts, size


def _check_head(line: bytes, path: Path, head: dict[str, Any]) -> None:
    try:
        found = json.loads(line)
        is_journal = found["journal"] == _KIND and line.endswith(b"\n")
        theirs, ours = dict(found["options"]), head["options"]
    except ValueError, TypeError, KeyError, RecursionError:
        is_journal = False
    if not is_journal:
        raise UsageError(f"{path} is not a journal of `{_KIND}`; {_ADVICE}")
    if changed := [name for name in ours | theirs if ours.get(name) != theirs.get(name)]:
        raise UsageError(
            f"{path} was written with {_described(theirs, changed)}, and this campaign has "
            f"{_described(ours, changed)}; give the same options, or {_ADVICE}"
        )
    for key, what in (("quorate", "another version of quorate"), ("code", "other code of yours")):
        if found.get(key) != head[key]:
            raise UsageError(
                f"{path} was written with {what} (hash {found.get(key)}, now {head[key]}), "
                f"whose seeds give other runs; restore that, or {_ADVICE}"
            )


def _described(options: dict[str, Any], names: list[str]) -> str:
    return " and ".join(
        f"no --{name}" if options.get(name) is None else f"--{name} {options[name]}"
        for name in names
    )
