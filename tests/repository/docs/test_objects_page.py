"""objects.md is executed: its class, its programs, its shell commands and its upgrade."""

import json
from pathlib import Path

import pytest

from repository.docs.test_readme import WITH_AWAIT, blocks, promised_output, run
from support import ROOT
from support.harness import run_quorate, wait_until
from support.local_cluster import local_cluster, on_ports


@pytest.mark.process
def test_the_page_works_from_the_first_object_to_the_upgrade(tmp_path: Path) -> None:
    """On ``quorate up``, whose data outlives the change of code."""
    page = (ROOT / "docs" / "guides/objects.md").read_text(encoding="utf-8")
    first, *programs, second = blocks(page, "python")
    up, commands = blocks(page, "sh")
    program = "\n".join([f"import sys; sys.path.append({str(tmp_path)!r})", *programs])
    shell = lambda *words: run_quorate("shell", "--servers", f"127.0.0.1:{port}", *words).stdout
    (tmp_path / "shop.py").write_text(first)
    with local_cluster(tmp_path, *up.split()[2:]) as port:
        assert run(WITH_AWAIT, input=on_ports(program, port)).splitlines() == promised_output(
            program
        )
        _, left, state = (shell(*line.split()[2:]) for line in commands.splitlines())
        assert (left, json.loads(state)) == ("3\n", {"left": {"apple": 1, "pear": 3}})
    (tmp_path / "shop.py").write_text(f"{first}\n{second}")
    with local_cluster(tmp_path, *up.split()[2:]) as port:
        wait_until(lambda: shell("call", "/stock", "value") == "400\n", 60, "version 2 answers")
