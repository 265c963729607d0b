"""A campaign's journal: what it gives back, and which files it refuses without changing them."""

import json
import os
from pathlib import Path

import pytest

from quorate.errors import UsageError
from quorate.lab.campaigns import journal as journal_module
from quorate.lab.campaigns.journal import JournalFailed, open_journal
from quorate.lab.campaigns.trial import Failure
from quorate.lab.simulation.properties import Kind, Property
from quorate.lab.simulation.run import Outcome
from quorate.lab.simulation.scenario import Scenario

OPTIONS = {"nodes": None, "duration": "1s"}
BROKEN = Property("one leader", Kind.SAFETY, "There is one.", "a paper")
VERDICTS = {
    0: Outcome(0, "cells", "aa", figures={"reads": 3}),
    2: Failure(Scenario(2, "cells"), BROKEN, "two\nleaders", 5, 6, "bb", (1, 2)),
    1: Outcome(1, "cells", "cc"),
}


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A journal of VERDICTS."""
    with open_journal(tmp_path / "new" / "night.jsonl", OPTIONS, "code") as journal:
        for verdict in VERDICTS.values():
            journal.add(verdict)
    return tmp_path / "new" / "night.jsonl"


def read(path: Path, options=OPTIONS, code: str = "code"):
    with open_journal(path, options, code) as journal:
        return journal.verdicts


def refusal(path: Path, **other) -> str:
    before = path.read_bytes()
    with pytest.raises(UsageError) as caught:
        read(path, **other)
    assert path.read_bytes() == before
    return str(caught.value)


def test_a_journal_cut_anywhere_keeps_its_whole_lines_and_can_be_continued(path: Path) -> None:
    """Also in the head line, and before the last line feed."""
    whole = path.read_bytes()
    for size in [*range(0, len(whole), 23), len(whole) - 1, len(whole)]:
        path.write_bytes(whole[:size])
        kept = max(0, whole[:size].count(b"\n") - 1)
        with open_journal(path, OPTIONS, "code") as journal:
            assert journal.verdicts == dict(list(VERDICTS.items())[:kept])
            for verdict in list(VERDICTS.values())[kept:]:
                journal.add(verdict)
        assert path.read_bytes() == whole


def test_a_journal_that_an_editor_has_saved_is_read(path: Path) -> None:
    """With a byte order mark, CRLF and an empty line."""
    path.write_bytes(b"\xef\xbb\xbf" + path.read_bytes().replace(b"\n", b"\r\n") + b"\r\n")
    assert read(path) == VERDICTS


def test_other_options_or_code_are_refused_with_the_difference(path: Path, monkeypatch) -> None:
    """Not even the torn line is cut off."""
    path.write_bytes(path.read_bytes()[:-5])
    found = refusal(path, options=OPTIONS | {"nodes": 5})
    assert "written with no --nodes, and this campaign has --nodes 5" in found
    assert "other code of yours (hash code, now edited)" in refusal(path, code="edited")
    monkeypatch.setattr(journal_module, "quorate_hash", lambda: "newer")
    assert "another version of quorate" in refusal(path)


@pytest.mark.parametrize(
    "data", [b"my notes", b"my notes\n", b"\n", b"[1]\n", b'{"seed": 1}\n', b"\xff\x00" * 9]
)
def test_a_file_that_is_no_journal_is_refused(path: Path, data: bytes) -> None:
    """A single line without an end is not taken for a torn head."""
    path.write_bytes(data)
    assert "is not a journal" in refusal(path)


@pytest.mark.parametrize("line", ["{", "7", "{}", json.dumps({"property": "x"})])
def test_a_damaged_line_is_named(path: Path, line: str) -> None:
    """The verdicts behind it are not given up."""
    lines = path.read_text().splitlines(keepends=True)
    path.write_text("".join([*lines[:2], line + "\n", *lines[2:]]))
    assert "night.jsonl:3: this line is not a verdict" in refusal(path)


def test_a_pipe_is_refused(tmp_path: Path) -> None:
    """Reading it would wait for ever."""
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(UsageError, match="not a regular file"):
        read(tmp_path / "pipe")


def test_a_full_disk_loses_only_the_verdict_that_does_not_fit(path: Path, monkeypatch) -> None:
    """The error names the file and the cause."""
    write, room = os.write, iter([10])

    def write_some(descriptor: int, data: bytes) -> int:
        if size := next(room, 0):
            return write(descriptor, data[:size])
        raise OSError(28, "No space left on device")

    with open_journal(path, OPTIONS, "code") as journal, monkeypatch.context() as patch:
        patch.setattr(os, "write", write_some)
        with pytest.raises(JournalFailed, match=r"night\.jsonl: No space left"):
            journal.add(Outcome(3, "cells"))
    assert read(path) == VERDICTS
