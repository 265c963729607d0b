"""Real nodes whose classes are edited, whose Python changes, or whose calls do not return."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import quorate
from support.harness import PATIENCE, Cluster, Node, environment, run_quorate, wait_until
from support.ports import HOST
from support.projects import write_project

pytestmark = pytest.mark.process

SHOP = {
    "shop/__init__.py": "",
    "shop/rules/prices.py": "PRICE = 1",
    "installed/site-packages/rates.py": """
        import itertools, os, signal
        FACTOR = int(os.environ.get("FACTOR", 1))

        def hang():
            # The kernel may give the timer's signal to any thread. This makes it another one.
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGPROF})
            any(itertools.repeat(0))
    """,
    "shop/till.py": """
        import re
        from dataclasses import dataclass
        import quorate, rates
        from .rules import prices

        @dataclass
        class Till:
            cents: int = 0

            @quorate.command
            def sell(self) -> int:
                self.cents += prices.PRICE * rates.FACTOR
                return self.cents

            @quorate.query
            def total(self) -> int:
                return self.cents

            @quorate.query
            def search(self) -> None:
                re.fullmatch("(a+)+", "a" * 99 + "b")

            @quorate.command
            def match(self) -> None:
                re.fullmatch("(a+)+", "a" * 99 + "b")

            @quorate.command
            def pack(self) -> None:
                rates.hang()
    """,
}


IN_THE_NODES = ("--feature-level-max", "2")


class Till:
    """What clients need of the class."""

    @quorate.command
    def sell(self) -> int: ...
    @quorate.query
    def total(self) -> int: ...
    @quorate.query
    def search(self) -> None: ...
    @quorate.command
    def match(self) -> None: ...
    @quorate.command
    def pack(self) -> None: ...


class Shop(Cluster):
    """Nodes that serve ``SHOP`` from one directory."""

    def __init__(self, directory: Path, size: int, *options: str) -> None:
        super().__init__(directory, size, ["--objects", "shop.till:Till", *options])
        self.root = directory / "project"
        write_project(self.root, SHOP)
        path = f"{self.root}:{self.root}/installed/site-packages:{environment().get('PYTHONPATH')}"
        self.environ = {"PYTHONPATH": path}
        for node in self.nodes.values():
            node.environ = self.environ

    def newcomer(self, node_id: int, options: Any = ()) -> Node:
        node = super().newcomer(node_id, options)
        node.environ = self.environ
        return node

    def set_price(self, price: int) -> None:
        write_project(self.root, {"shop/rules/prices.py": f"PRICE = {price}"})

    def call(self, method: str, node: Node | None = None) -> Any:
        servers = node.server if node else self.servers
        with quorate.connect_sync(servers, request_timeout_ms=60_000) as client:
            return getattr(client.object("/till", Till), method)()

    def wait_switched(self) -> None:
        """Until every node runs what it offers."""

        def is_done() -> bool:
            pages = [node.status() for node in self.nodes.values() if node.is_running]
            return all(page and page["objects"][0]["runs_given_code"] for page in pages)

        wait_until(is_done, PATIENCE, "the cluster has switched")

    def change_python(self, *nodes: Node) -> None:
        """As if under another Python, which computes something else."""
        self.environ["FACTOR"] = str(int(self.environ.get("FACTOR", 1)) + 1)
        for node in nodes:
            (node.data / "code/environment").write_text("Python 3.10\n")


def wait_stamped(node: Node) -> None:
    stamp = node.data / "code/environment"
    wait_until(lambda: "3.10" not in stamp.read_text(), PATIENCE, "the stamp is renewed")


def sell_after(shop: Shop, command: tuple[str, ...]) -> int:
    """Make the data directory with this command, and start it with the price 100."""
    shop.set_price(100)
    made = run_quorate(*command, str(shop.nodes[1].data), "--id", "1", "--cluster", shop.members)
    assert made.returncode == 0, made.stderr
    shop.start(60)
    shop.wait_switched()
    return shop.call("sell")


def test_an_edit_takes_effect_when_all_nodes_have_it(tmp_path: Path) -> None:
    """After a rolling restart, and after a crash of all, here a rollback. No result changes."""
    with Shop(tmp_path, 3) as shop:
        shop.start(60)
        shop.set_price(10)
        for count, node in enumerate(shop.nodes.values(), 1):
            assert shop.call("sell") == count
            node.terminate(60)
            shop.start(60)
        shop.wait_switched()
        assert shop.call("sell") == 13
        shop.kill_all()
        shop.set_price(1)
        shop.start(60)
        shop.wait_switched()
        assert [shop.call("total", node) for node in shop.nodes.values()] == [13] * 3
        assert shop.call("sell") == 14
        assert not any("differ" in node.log for node in shop.nodes.values())


def test_a_new_member_and_a_backup_need_no_earlier_code(tmp_path: Path) -> None:
    """The log before a switch goes. A member with other code says so; a recovery takes the code."""
    backup = str(tmp_path / "backup")
    with Shop(tmp_path, 1) as shop:
        shop.start(60)
        first = shop.nodes[1]
        shop.call("sell")
        before = first.status()["applied_index"]
        first.kill()
        shutil.copytree(first.data, tmp_path / "survivor")
        shop.set_price(10)
        shop.start(60)
        wait_until(lambda: first.status()["first_index"] > before, PATIENCE, "the old log is gone")
        assert shop.call("sell") == 11
        (second := shop.newcomer(2)).start()
        shop.wait_member(second, seconds=60)
        assert shop.call("sell", second) == 21
        assert len([*second.data.glob("code/*.json")]) == 1
        saved = run_quorate("snapshot", "save", backup, "--admin", f"{HOST}:{first.admin_port}")
        assert saved.returncode == 0, saved.stderr
        shop.set_price(100)
        (third := shop.newcomer(3)).start()
        third.wait_logged("has never had that code")
        assert shop.call("sell", first) == 31
        third.kill()
        shutil.copytree(first.data / "code", third.data / "code", dirs_exist_ok=True)
        shop.start(60)
        assert shop.call("sell", third) == 41
    recover = ("cluster", "recover", str(tmp_path / "survivor"), "--force", "--yes", "--to")
    commands = [("snapshot", "restore", backup, "--data"), recover]
    with (
        Shop(tmp_path / "restored", 1) as restored,
        Shop(tmp_path / "recovered", 1) as recovered,
        ThreadPoolExecutor(2) as pool,
    ):
        assert list(pool.map(sell_after, (restored, recovered), commands)) == [121, 101]


PROGRAM = """
import os, sys, time
import quorate

print("started")
PRICES = {{}}
PRICES["apple"] = {price}

class Till:
    def __init__(self):
        self.cents = 0

    def sell(self):
        self.cents += PRICES["apple"]
        return self.cents

    def price(self):
        return PRICES["apple"]

member = quorate.member(1, sys.argv[1], objects=[Till]).open()
till = member.client.object("/till", Till)
while till.price() != PRICES["apple"]:
    time.sleep(0.02)
print(till.sell(), flush=True)
os._exit(0)
"""


def test_a_program_with_its_class_in_main_is_edited_after_a_crash(tmp_path: Path) -> None:
    """The earlier class replays its command, and the earlier program does not run."""
    for price, total in ((1, 1), (10, 11), (100, 111)):
        (tmp_path / "app.py").write_text(PROGRAM.format(price=price))
        command = [sys.executable, str(tmp_path / "app.py"), str(tmp_path / "data")]
        run = subprocess.run(
            command, env=environment(), capture_output=True, text=True, timeout=60, check=False
        )
        assert run.stdout == f"started\n{total}\n", run.stderr


LOCAL_PROGRAM = """
import sys
import quorate

def main():
    class Till:
        def __init__(self):
            self.cents = 0

        def sell(self):
            self.cents += {price}
            return self.cents

    with quorate.member(1, sys.argv[1], objects=[Till]) as member:
        print(member.client.object("/till", Till).sell())

main()
"""


@pytest.mark.long
def test_a_class_in_a_function_is_edited_after_a_clean_stop(tmp_path: Path) -> None:
    """Its earlier code cannot be loaded, and neither the start nor the switch needs it."""
    for price, total in ((1, 1), (10, 11)):
        (tmp_path / "app.py").write_text(LOCAL_PROGRAM.format(price=price))
        command = [sys.executable, str(tmp_path / "app.py"), str(tmp_path / "data")]
        run = subprocess.run(
            command, env=environment(), capture_output=True, text=True, timeout=60, check=False
        )
        assert run.stdout == f"{total}\n", run.stderr


def test_a_setting_is_changed_after_a_crash(tmp_path: Path) -> None:
    """The replay has the value that the commands had, and then the new one takes effect."""
    with Shop(tmp_path, 1) as shop:
        text = "import pathlib\nPRICE = int(pathlib.Path(__file__).with_name('price').read_text())"
        write_project(shop.root, {"shop/rules/prices.py": text, "shop/rules/price": "1"})
        shop.start(60)
        assert [shop.call("sell"), shop.call("sell")] == [1, 2]
        shop.kill_all()
        write_project(shop.root, {"shop/rules/price": "50"})
        shop.start(60)
        shop.wait_switched()
        assert [shop.call("total"), shop.call("sell")] == [2, 52]


def test_a_single_node_under_another_python(tmp_path: Path) -> None:
    """After a clean stop it replays nothing. After a crash it says how to go on."""
    with Shop(tmp_path, 1, *IN_THE_NODES) as shop:
        node = shop.nodes[1]
        shop.start(60)
        shop.call("sell")
        assert node.terminate(60) == 0
        shop.change_python(node)
        shop.start(60)
        wait_stamped(node)
        assert shop.call("sell") == 3
        node.kill()
        shop.change_python(node)
        node.start()
        assert node.wait(60) == 2
        assert re.search("first ran under Python 3.10.*delete code/environment", node.log)
        (node.data / "code/environment").unlink()
        shop.environ["FACTOR"] = "2"
        shop.start(60)
        assert shop.call("total") == 3


def test_a_crashed_node_keeps_the_effects_of_commands_under_another_python(tmp_path: Path) -> None:
    """At feature level 3 it replays none."""
    with Shop(tmp_path, 1) as shop:
        shop.start(60)
        assert shop.call("sell") == 1
        shop.kill_all()
        shop.change_python(shop.nodes[1])
        shop.start(60)
        assert [shop.call("total"), shop.call("sell")] == [1, 3]


def test_a_node_that_crashed_takes_from_its_peers_what_another_python_changes(
    tmp_path: Path,
) -> None:
    """It never shows its own result."""
    with Shop(tmp_path, 3, *IN_THE_NODES) as shop:
        shop.start(60)
        node = shop.followers()[0]
        assert shop.call("sell", node) == 1
        node.kill()
        shop.change_python(node)
        shop.start(60)
        assert shop.call("total", node) == 1
        wait_stamped(node)


@pytest.mark.parametrize("method", ["match", "pack"])
def test_a_command_that_hangs_in_c_is_named_and_skipped(tmp_path: Path, method: str) -> None:
    """In a regular expression, and where not even signal handlers run. A query is ended."""
    with Shop(tmp_path, 1, *IN_THE_NODES) as shop, ThreadPoolExecutor(1) as pool:
        node = shop.nodes[1]
        shop.start(60)
        shop.call("sell")
        if method == "match":  # it takes seconds, and does not depend on the command
            with pytest.raises(quorate.CallFailed):
                shop.call("search")
        hanging = pool.submit(shop.call, method)
        pattern = rf"Till.{method} on /till.* (--skip-calls \w+)"
        advice = wait_until(lambda: re.search(pattern, node.log), 60, "the call is named")[1]
        assert "till.py" in node.log
        node.kill()
        node.options += advice.split()
        shop.start(60)
        with pytest.raises(quorate.CallFailed, match="skipped"):
            hanging.result(60)
        assert shop.call("sell") == 2
