"""Release 0.2 and this one read each other's values, and agree where nodes compare them."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate.protocol.actor_records import State
from support import ROOT
from support.edited_values import Deployments, assert_refused, edited, project
from support.projects import write_project
from support.releases import release_environ

pytestmark = pytest.mark.long

TEXT = """
import payments, refunds
class Act(Flag):
    CHARGE = auto(); REFUND = auto()
class Move(NamedTuple):
    act: Act
class Stop(BaseModel):
    at: datetime | None
@dataclass
class Paid: ...
@dataclass
class PaidV2: ...
def values():
    events = [payments.Created(), refunds.Created(), defaultdict(refunds.Created)]
    return [*events, PaidV2(), Paid(), Act(0), Move(Act(3)), Stop(at=None)]
@dataclass
class Book:
    rows: list = field(default_factory=values)
    def move(self) -> Move: return Move(Act.REFUND)
    def read(self): return self.rows
    def refuse(self): raise Wrong(Act.REFUND)
    def plan(self): self.rows.append(Stop(at="2027-01-04T10:00:00Z"))
"""
EVENT = "@dataclass\nclass Created: # {}\n    cents: int = 0"
FILES = project("list", TEXT, payments=EVENT.format("in"), refunds=EVENT.format("out"))
ACTOR = """
from app import *
from quorate.actors.classes import ActorClass
from quorate.objects.interface import raised
from quorate.protocol.actor_records import State
kind, it = ActorClass(Box), values()
echo = kind.methods[b"echo"]
if GIVEN:
    state, asked, answer, error = GIVEN
    assert kind.layout.load(kind.fit(State(*state)).base)[0].it == it
    assert echo.take(asked[5:])["it"] == echo.read(answer) == it
    try:
        echo.read(error)
    except Wrong as caught:
        assert caught.args == (it,)
state = kind.state_of(Box(it), {})
calls = echo.encode([it], {}), echo.answer(it, 9999), raised(Wrong(it), True, echo)
print([(state.base, state.shape, 1, {}), *calls])
"""
NODE = """
from app import Book
from quorate.objects.classes import register
from quorate.objects.host import Host
from quorate.objects.instance import Instance
from quorate.objects.wire import NO_CALL
from quorate.tree.tree import Tree
tree = Tree(host=Host([kind := register(Book)]))
tree.switch(run := switch_to(tree.state, kind), 1, 0)
it = Instance.new(tree.state.classes[b"Book"], b"/book", NO_CALL)
answers = [it.command(NO_CALL + name + b" \\xc1\\x80") for name in kind.methods]
print([run[:7], answers, it.record(), it.data()])
"""
OLD_SWITCH = """
from quorate.tree import classes
switch_to = lambda state, kind: classes.switch_to(state, kind, 1)
"""
NEW_SWITCH = f"""
import sys
sys.path.append({str(ROOT / "tests")!r})
from support.object_replicas import level_2_switch as switch_to
"""


def run(root: Path, script: str, given: Any = None, *, is_old: bool) -> Any:
    write_project(root, FILES)
    environment = os.environ | (release_environ("d4f4c14a") if is_old else {})
    command = [sys.executable, "-c", f"GIVEN = {given!r}\n{script}"]
    return ast.literal_eval(subprocess.check_output(command, cwd=root, env=environment, text=True))


def test_workers_of_both_releases_read_each_other(tmp_path: Path) -> None:
    """States, arguments, results and errors."""
    old = run(tmp_path, ACTOR, is_old=True)
    new = run(tmp_path, ACTOR, old, is_old=False)
    assert run(tmp_path, ACTOR, new, is_old=True) == old != new


def test_a_replay_of_level_2_agrees_with_the_node_that_wrote_it(tmp_path: Path) -> None:
    """On the shape of the class, the answers and the stored bytes."""
    old = run(tmp_path, OLD_SWITCH + NODE, is_old=True)
    assert run(tmp_path, NEW_SWITCH + NODE, is_old=False) == old


def test_numbered_classes_are_not_guessed_after_an_edit(tmp_path: Path) -> None:
    """The record has no modules, so the classes must declare their numbers."""
    state, site = State(*run(tmp_path / "old", ACTOR, is_old=True)[0]), Deployments(tmp_path)
    files = edited(FILES, "import payments", "import bills, payments")
    files["bills.py"] = files["payments.py"].replace("# in", "")
    for name, side in [("Created", "in"), ("Created#2", "out")]:
        advice, head = f'@quorate.named("{name}")', f"class Created: # {side}"
        with site.running(files) as code:
            assert_refused({code.outcome("actor", state)}, advice)
        files = edited(files, head, f"{advice}\n{head}")
    with site.running(files) as code:
        assert code.read("actor", state) == code.value("values()")
