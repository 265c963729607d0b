"""Which of a user's files belong to a state machine: it can import them, and workers get them."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from quorate.errors import UsageError
from quorate.lab.campaigns import sources
from quorate.lab.campaigns.sources import user_code
from quorate.lab.user_classes.loading import load_machine_test

SHOP = """
import json, click
from dataclasses import dataclass
import quorate
from shop_rules import CAPACITY

def later():
    from shop_parts.deep import lazy
    import shop_missing

@dataclass
class Stock:
    left: int = 0

    @quorate.command
    def put(self, count: int) -> int:
        self.left = (self.left + count) % CAPACITY
        return self.left
"""
FILES = {
    "shop_main.py": SHOP,
    "shop_rules.py": "import importlib\nCAPACITY = importlib.import_module('shop_named').N\n",
    "shop_named.py": "N = 9  # größer\n",
    "shop_parts/__init__.py": "",
    "shop_parts/deep/lazy.py": "from ..common import x\nraise SystemExit('never run')\n",
    "shop_parts/common.py": "x = importlib.import_module('.named', __package__)\n",
    "shop_parts/named.py": "",
}


@pytest.fixture
def app(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The directory ``app`` below the current one."""
    for name, text in (FILES | {"shop_unused.py": "", "shop_parts/unused.py": ""}).items():
        (tmp_path / "app" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "app" / name).write_text(text, "utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    yield tmp_path / "app"
    for name in [name for name in sys.modules if name.startswith("shop_")]:
        del sys.modules[name]


def test_a_state_machine_file_imports_its_neighbours(app: Path) -> None:
    """As it does in a node."""
    assert load_machine_test("app/shop_main.py:Stock").machine
    assert sys.modules["shop_main"].CAPACITY == 9


@pytest.mark.parametrize("state_machine", ["app/shop_main.py:Stock", "shop_main:Stock"])
def test_the_code_is_what_the_state_machine_can_import_without_libraries(
    app: Path, state_machine: str
) -> None:
    """Also inside functions, relatively, by name and through a namespace package."""
    if "/" not in state_machine:
        sys.path.append(str(app))
    load_machine_test(state_machine)
    code = user_code(state_machine)
    assert {name: text.encode("latin-1").decode() for name, text in code.files.items()} == FILES
    assert not code.is_installed
    (app / "shop_unused.py").write_text("x = 2\n")
    assert user_code(state_machine).hash == code.hash
    (app / "shop_parts/common.py").write_text("x = 2\n")
    assert user_code(state_machine).hash != code.hash


def test_an_installed_state_machine_is_hashed_and_marked(app: Path) -> None:
    """Workers must have it themselves."""
    sys.path.append(str(app.rename(app.with_name("site-packages"))))
    load_machine_test("shop_main:Stock")
    code = user_code("shop_main:Stock")
    assert code.is_installed
    assert list(code.files) == ["shop_main.py"]


def test_too_much_code_is_refused(app: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would go with every batch."""
    load_machine_test("app/shop_main.py:Stock")
    monkeypatch.setattr(sources, "CODE_BYTES_MAX", len(SHOP))
    with pytest.raises(UsageError, match="install the libraries"):
        user_code("app/shop_main.py:Stock")
