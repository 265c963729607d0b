"""``quorate shell``: what people type and what programs read, without a server."""

import io
import json
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import click
import pytest

from quorate.cli.shell import prompt
from quorate.cli.shell.access import format_entry, parse_entries
from quorate.cli.shell.completion import complete
from quorate.cli.shell.group import COMMANDS, run_line, run_lines
from quorate.cli.shell.shell import Shell, readable
from quorate.client import AclEntry, BadVersion, Created, NoAuth, NoNode, Permission, Stat, Znode
from quorate.errors import UsageError


class Tree:
    """As much of a client as the shell needs: paths and data."""

    def __init__(self) -> None:
        self.data: dict[str, bytes] = {"/": b"", "/app": b"", "/app/a": b"1", "/app/b b": b"\xff"}
        self.state = None
        self.request_bytes_max = 1000

    def stat(self, path: str) -> Stat:
        below = len(self.children(path)) if path in self.data else 0
        return Stat(7, 8, 0, 1_000, 3, 0, 0, 0, len(self.data[path]), below, 7)

    def exists(self, path: str) -> Stat | None:
        return self.stat(path) if path in self.data else None

    def get(self, path: str) -> Znode:
        if path not in self.data:
            raise NoNode(path)
        return Znode(self.data[path], self.stat(path))

    def children(self, path: str) -> list[str]:
        if path not in self.data:
            raise NoNode(path)
        start = path.rstrip("/") + "/"
        names = [each[len(start) :] for each in self.data if each.startswith(start) and each != "/"]
        return sorted(name for name in names if "/" not in name)

    def create(self, path: str, data: bytes, **_options: Any) -> Created:
        self.data[path] = data
        return Created(path, self.stat(path))

    def set_acl(self, path: str, entries: list[AclEntry], *, version: int | None) -> Stat:
        raise AssertionError("nothing wrong gets here")

    def set(self, path: str, data: bytes, *, version: int | None) -> Stat:
        if version not in (None, 3):
            raise BadVersion(path)
        self.data[path] = data
        return self.stat(path)


def make_shell(**options: bool) -> Shell:
    return Shell(Tree(), **options)  # type: ignore[arg-type]


def test_paths_are_relative_to_the_place(capsys: pytest.CaptureFixture[str]) -> None:
    """As in any shell: ``cd``, names, ``..``; the top stays the top."""
    shell = make_shell()
    run_line(shell, "cd app")
    run_line(shell, "get a")
    assert capsys.readouterr().out == "1\n"
    assert shell.path("../../..") == "/"
    assert shell.path("//app//a/") == "/app/a"
    with pytest.raises(NoNode):
        run_line(shell, "cd missing")
    assert shell.place == "/app"


def test_data_reaches_a_pipe_byte_by_byte(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """No line end is added, nothing is decoded."""
    run_line(make_shell(is_exact=True), "get '/app/b b'")
    assert capfdbinary.readouterr().out == b"\xff"


def test_programs_get_one_object_per_answer(capsys: pytest.CaptureFixture[str]) -> None:
    """Text as text, other bytes in base 64 under another name."""
    shell = make_shell(as_json=True)
    for line in ("get /app/a", "get '/app/b b'", "ls /app", "tree /", "set /app/a 22"):
        run_line(shell, line)
    found = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert (found[0]["data"], found[0]["stat"]["version"]) == ("1", 3)
    assert found[1]["data_base64"] == "/w=="
    assert found[2] == {"path": "/app", "children": ["a", "b b"]}
    assert found[3]["tree"] == {"app": {"a": {}, "b b": {}}}
    assert found[4]["stat"]["data_length"] == 2


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("bogus", "no command 'bogus'"),
        ("get", "Missing argument 'PATH'"),
        ("ls --bogus", "No such option"),
        ("create /n -100", "write -- before it: create /n -- -100"),
        ("auth bob -secret", "write -- before it$"),
        ("get 'a", "not complete: No closing quotation"),
        ("chacl /app world:anyone:x", "'x' is not a permission"),
    ],
)
def test_what_is_no_command_says_why(line: str, message: str) -> None:
    """A mistake costs nothing, and names itself."""
    with pytest.raises(UsageError, match=message):
        run_line(make_shell(), line)


def test_the_first_error_ends_a_script(capsys: pytest.CaptureFixture[str]) -> None:
    """Lines before it were done, those behind it are not, and its number is printed.

    ``exit`` ends one, too.
    """
    shell = make_shell()
    run_lines(shell, ["create /w 1\n", "exit\n", "get /missing\n"])
    assert "/w" in shell.client.data  # type: ignore[attr-defined]
    script = ["create /x 1\n", "# a comment\n", "\n", "get /missing\n", "create /y 1\n"]
    with pytest.raises(NoNode):
        run_lines(shell, script)
    assert "/x" in shell.client.data  # type: ignore[attr-defined]
    assert "/y" not in shell.client.data  # type: ignore[attr-defined]
    assert "line 4: get /missing" in capsys.readouterr().err


def test_data_may_come_from_a_pipe(monkeypatch: pytest.MonkeyPatch) -> None:
    """``-`` is standard input, whatever is in it."""
    pipe = SimpleNamespace(isatty=lambda: False, buffer=io.BytesIO(b"\x00\xff"))
    monkeypatch.setattr("sys.stdin", pipe)
    shell = make_shell()
    run_line(shell, "set --version 3 /app/a -")
    assert shell.client.get("/app/a").data == b"\x00\xff"


def test_a_script_is_not_taken_for_data(monkeypatch: pytest.MonkeyPatch) -> None:
    """``-`` would store the rest of the script, or nothing, where the old data was."""
    pipe = SimpleNamespace(isatty=lambda: False, buffer=io.BytesIO(b""))
    monkeypatch.setattr("sys.stdin", pipe)
    shell = make_shell(is_scripted=True)
    with pytest.raises(UsageError, match="commands come from there"):
        run_line(shell, "set /app/a -")
    assert shell.client.get("/app/a").data == b"1"


def test_arguments_that_are_no_text_are_stored_as_they_are() -> None:
    """Python hands bytes of the command line that are no UTF-8 over in a code of its own."""
    shell = make_shell()
    run_line(shell, "set /app/a x\udcff")
    assert shell.client.get("/app/a").data == b"x\xff"


def test_a_znode_that_is_missing_is_called_missing() -> None:
    """And not just named."""
    with pytest.raises(NoNode, match="/missing: there is no such znode"):
        run_line(make_shell(), "stat /missing")


def test_data_on_a_terminal_cannot_play_tricks() -> None:
    """Only printable text is shown as it is: no escape sequence reaches the terminal."""
    assert readable("grüß\n".encode()) == "grüß\n"
    assert readable(b"\x1b[2J") == repr(b"\x1b[2J")
    assert readable(b"\xff") == repr(b"\xff")


def test_entries_of_access_lists_read_as_they_are_written() -> None:
    """What ``acl`` shows, ``chacl`` takes; a password becomes a digest."""
    texts = ["world:anyone:r", "ip:10.0.0.0/8:rw", "auth::cdrwa", f"digest:bob:{'A' * 27}=:cd"]
    assert sorted(map(sorted, map(format_entry, parse_entries(texts)))) == sorted(
        map(sorted, texts)
    )
    (entry,) = parse_entries(["user:bob:secret:r"])
    assert entry == AclEntry.digest("bob", "secret", Permission.READ)
    for wrong in ("world", "world:anyone:", "user:bob:r"):
        with pytest.raises(UsageError):
            parse_entries([wrong])


@pytest.mark.parametrize(
    ("line", "word", "offered"),
    [
        ("g", "g", ["get "]),
        ("get /ap", "/ap", ["/app/"]),
        ("get /app/", "/app/", ["/app/a/", "/app/b\\ b/"]),
        ("get a", "a", ["app/"]),
        ("ls -", "-", ["-l "]),
        ("get /missing/", "/missing/", []),
        ("bogus -", "-", []),
    ],
)
def test_tab_offers_commands_options_and_paths(line: str, word: str, offered: list[str]) -> None:
    """By what stands before the cursor."""
    tree = Tree()

    def children(place: str) -> list[str]:
        path = "/" + place.strip("/.")
        return tree.children(path) if path in tree.data else []

    assert complete(line, word, COMMANDS, children) == offered


def test_passwords_are_not_kept_in_the_history(tmp_path: Any) -> None:
    """Lines that may hold one are taken out before the file is written."""
    lines = ["ls /", "auth bob secret", "get /a", "chacl /a user:bob:secret:r"]
    lines += ["create -e --acl user:bob:secret:r /x", " auth\tbob secret"]
    readline = SimpleNamespace(
        get_current_history_length=lambda: len(lines),
        get_history_item=lambda number: lines[number - 1],
        remove_history_item=lines.pop,
        set_history_length=lambda _: None,
        write_history_file=lambda path: path.write_text("\n".join(lines)),
    )
    prompt._keep_history(readline, tmp_path / "state" / "history")
    assert (tmp_path / "state" / "history").read_text() == "ls /\nget /a"


def test_every_command_explains_itself() -> None:
    """The list shows the first line of each help."""
    assert all(isinstance(each, click.Command) and each.help for each in COMMANDS.values())


def test_an_unreadable_znode_does_not_hide_its_siblings(capsys: pytest.CaptureFixture[str]) -> None:
    """``exists`` needs read permission; listings mark the znode and go on, and ``cd`` enters it."""

    class Guarded(Tree):
        def children(self, path: str) -> list[str]:  # exists calls it too
            if path == "/app/a":
                raise NoAuth(path)
            return super().children(path)

    shell = Shell(Guarded())  # type: ignore[arg-type]
    for line in ("ls -l /app", "tree /app", "tree --depth 1 /app"):
        run_line(shell, line)
        _, first, second = capsys.readouterr().out.splitlines()
        assert "no read permission" in first
        assert "b b" in second
    run_line(shell, "cd /app/a")
    assert shell.place == "/app/a"


def print_feed(**options: bool) -> None:
    """Run ``feed`` on a reset with awkward paths and data, and on a deletion."""
    shell, stat = make_shell(**options), Tree().stat("/")
    znodes = {"/a\u202e": Znode("ü\x1b[2J\ncursor  9".encode(), stat), "/b": Znode(b"\xff\n", stat)}
    batches = [
        SimpleNamespace(is_reset=True, znodes=znodes, cursor="1"),
        SimpleNamespace(is_reset=False, znodes={"/b": None}, cursor="2"),
    ]
    shell.client.feed = lambda _path, **_options: nullcontext(batches)
    run_line(shell, "feed /")


@pytest.mark.parametrize("is_exact", [False, True], ids=["terminal", "pipe"])
def test_a_feed_prints_one_harmless_line_for_each_change(
    is_exact: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    """No path or data acts on a terminal, or passes for a cursor."""
    print_feed(is_exact=is_exact)
    assert capsys.readouterr().out.splitlines() == [
        "reset   /",
        r"set     /a\u202e 'ü\x1b[2J\ncursor  9'",
        r"set     /b b'\xff\n'",
        "cursor  1",
        "deleted /b",
        "cursor  2",
    ]


def test_a_feed_prints_one_line_of_json_for_each_batch(capsys: pytest.CaptureFixture[str]) -> None:
    """Data is exact, in the same fields as for ``get``."""
    print_feed(as_json=True)
    reset, deletion = map(json.loads, capsys.readouterr().out.splitlines())
    assert reset["is_reset"]
    assert reset["znodes"]["/a\u202e"]["data"] == "ü\x1b[2J\ncursor  9"
    assert reset["znodes"]["/b"] == {"data_base64": "/wo=", "stat": Tree().stat("/")._asdict()}
    assert deletion == {"is_reset": False, "znodes": {"/b": None}, "cursor": "2"}


def test_tab_completes_a_feed() -> None:
    """Its name, its option and its path."""
    for line, wanted in (("fe", "feed "), ("feed --a", "--after "), ("feed /a", "/app/")):
        assert complete(line, line.split()[-1], COMMANDS, Tree().children) == [wanted]
