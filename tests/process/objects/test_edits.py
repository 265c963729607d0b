"""Edits of a replicated class, as the user of ``quorate up`` and the shell meets them."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from process.operation.test_up import SECONDS, Up, running
from quorate.cli.main import cli
from support.harness import run_quorate
from support.ports import HOST, free_base_port

pytestmark = pytest.mark.process

TILL = """
class Till:
    def __init__(self):
        self.count = 0
    def add(self):
        self.count += 1
        return self.count
"""


class Site:
    """One directory, in which a node is started with one text after another."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.port = directory, free_base_port()
        self.servers = ("--servers", f"{HOST}:{self.port}")

    @contextmanager
    def up(self, text: str, classes: str = "Till") -> Iterator[Up]:
        (file := self.directory / "till.py").write_text(text)
        settings = {"QUORATE_NODES": "1", "QUORATE_OBJECTS": f"{file}:{classes}"}
        with running(self.directory / "data", self.port, **settings) as up:
            up.wait_for("ready:")
            yield up
            up.process.terminate()
            up.process.wait(SECONDS)

    def shell(self, *arguments: str) -> str:
        done = CliRunner().invoke(cli, ["shell", *self.servers, *arguments], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return done.stdout.strip()


def test_up_and_status_say_that_an_edit_is_held_back(tmp_path: Path) -> None:
    """The old code runs meanwhile."""
    site = Site(tmp_path)
    with site.up(TILL) as up:
        assert site.shell("call", "/till", "Till.add") == "1"
        assert "held back" not in run_quorate("status", *site.servers).stdout
        assert not any("given code" in line for line in up.lines)
    with site.up(TILL.replace("count", "total")) as up:
        assert "Till.count would be lost" in up.wait_for("Till does NOT run the given code")
        assert "the new code of Till is held back" in run_quorate("status", *site.servers).stdout
        assert site.shell("call", "/till", "add") == "2"


def test_a_renamed_class_keeps_its_objects_through_a_subclass(tmp_path: Path) -> None:
    """The subclass has the old name, under which the cluster knows them."""
    site = Site(tmp_path)
    with site.up(TILL):
        assert site.shell("call", "/till", "Till.add") == "1"
    renamed = TILL.replace("Till", "Register").replace("+= 1", "+= 10")
    with site.up(renamed + "class Till(Register): ...\n"):
        assert site.shell("call", "/till", "add") == "11"


def test_set_takes_the_json_that_get_shows(tmp_path: Path) -> None:
    """Types that JSON lacks are kept, also in what is added. Other znodes get the text itself."""
    site = Site(tmp_path)
    more = "self.more = [{1: b'a'}, {(1, 'a'): {2}}, (1.5, None)]"
    text = TILL.replace("= 0", f"= 0; {more}") + "    def look(self): return repr(self.more)\n"
    with site.up(text):
        site.shell("call", "/till", "Till.add")
        state = json.loads(site.shell("get", "/till"))
        state["count"], state["more"][0]["2"], state["more"][1]["[2, 'b']"] = 7, "Yg==", [3]
        site.shell("set", "/till", json.dumps(state))
        assert site.shell("call", "/till", "add") == "8"
        expected = [{1: b"a", 2: b"b"}, {(1, "a"): {2}, (2, "b"): {3}}, (1.5, None)]
        assert json.loads(site.shell("call", "/till", "look")) == repr(expected)
        site.shell("create", "/plain")
        site.shell("set", "/plain", '{"a": 1}')
        assert site.shell("get", "/plain") == '{"a": 1}'
