"""Commands refuse input that is past a limit or misleading, in a short message that says why."""

import io
import random
import shlex
import sys
import tracemalloc
from pathlib import Path

import pytest

from quorate.cli.main import main
from quorate.cli.shell.access import parse_entries
from quorate.cli.shell.lines import read_lines, split_words
from quorate.client import AclEntry, Permission
from quorate.client.errors import error_of
from quorate.errors import UsageError
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.access.acl import ENTRIES_MAX
from quorate.tree.limits.quotas import LEVELS_MAX
from quorate.user_files import read_at_most

SERVE = "serve --check --id 1 --data d"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (f"{SERVE} --config=~/large", "1 MiB"),
        (f"{SERVE} --sasl-users=~/large", "1 MiB"),
        (f"{SERVE} --objects=~/large.py:A", "16 MiB"),
        ("shell --servers 127.0.0.1:1 --tls-ca=~/large ls", "16 MiB"),
        ("simulate replay ~/large", "16 MiB"),
        ("convert ~/large", "1 MiB"),
        ("check large", "256 MiB"),
        ("snapshot status ~/large", "backup"),
    ],
)
def test_a_file_of_gigabytes_is_refused_unread(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    line: str,
    message: str,
) -> None:
    """As if a backup were named by mistake. It is found under ``~`` too."""
    for name in ("large", "large.py"):
        with (tmp_path / name).open("wb") as file:
            file.truncate(2 << 30)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr(sys, "argv", ["quorate", *line.split()])
    tracemalloc.start()
    try:
        with pytest.raises(SystemExit) as ended:
            main()
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    output = "".join(capsys.readouterr())
    assert ended.value.code
    assert message in output
    assert len(output) < 1000
    assert peak_bytes < 100 << 20


def test_a_stream_is_read_only_up_to_the_limit() -> None:
    """A pipe has no size, and a script need not have a line feed."""
    stream = io.BytesIO(bytes(100))
    assert (read_at_most(stream, 10), stream.tell()) == (None, 11)
    assert read_at_most(stream, 89) == bytes(89)
    lines = read_lines(io.StringIO("ls\n" + "x" * 100), 10)
    assert next(lines) == "ls\n"
    with pytest.raises(UsageError, match=r"40 characters.*request_max"):
        next(lines)


def test_lines_are_split_as_shlex_splits_them() -> None:
    """Quotes, escapes and comments, and the same lines are incomplete."""
    draw = random.Random(1)
    for _ in range(5000):
        line = "".join(draw.choices("ab  '\"\\#\t\n", k=draw.randrange(10)))
        try:
            expected = shlex.split(line, comments=True)
        except ValueError:
            with pytest.raises(UsageError, match="not complete"):
                split_words(line)
        else:
            assert split_words(line) == expected


@pytest.mark.parametrize(
    ("code", "path", "limit"),
    [
        (ErrorCode.BAD_ARGUMENTS, "/" + "a" * 70_000, "path_max"),
        (ErrorCode.BAD_ARGUMENTS, "/zookeeper/quota/q/zookeeper_limits", f"{LEVELS_MAX} levels"),
        (ErrorCode.INVALID_ACL, "/a", f"{ENTRIES_MAX:,} entries"),
        (ErrorCode.MARSHALLING_ERROR, "/a", "reply_max"),
    ],
    ids=["path", "quota", "acl", "reply"],
)
def test_a_refused_request_names_the_limit(code: int, path: str, limit: str) -> None:
    """The protocol has only a number for it."""
    message = str(error_of(code, "create", path))
    assert limit in message
    assert len(message) < 500


def test_acl_entries_are_understood_or_refused() -> None:
    """An entry that matches nobody would lock its owner out."""
    bob = AclEntry.digest("bob", "secret", Permission.READ)
    typed = ["user: bob :secret: r", f"digest : {bob.id.replace(':', ' : ')} :r", "sasl: eve :r"]
    assert parse_entries(typed) == [bob, bob, AclEntry(Permission.READ, "sasl", "eve")]
    for text in ("digest:bob:hunter22:r", "digest:bob:x:r", "user:bob: hunter22:r"):
        with pytest.raises(UsageError, match="bob") as refused:
            parse_entries([text])
        assert "hunter2" not in str(refused.value)
