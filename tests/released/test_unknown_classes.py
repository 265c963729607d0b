"""A caller that lacks the class of a result under ``Any`` gets a dict, as from ``d4f4c14a``."""

import subprocess
import sys

import pytest

from support.harness import PATIENCE, environment
from support.releases import release_environ

pytestmark = pytest.mark.process

SHOP = """
from dataclasses import dataclass
from typing import Any

{}

@dataclass
class Till:
    async def sell(self) -> Any:
        return Receipt(3)
"""
PROGRAM = """
import asyncio, sys, quorate, new, old

async def main():
    async with quorate.connect(sys.argv[1]) as client, quorate.worker(client, [new.Till]):
        print(await client.actor("a", old.Till).sell())

asyncio.run(main())
"""


@pytest.mark.parametrize("release", ["d4f4c14a", None])
def test_the_fields_arrive_by_their_names(release, quorate_server, tmp_path):
    """So the histories of edits must accept that answer in place of a refusal."""
    (tmp_path / "old.py").write_text(SHOP.format("Receipt = int"))
    (tmp_path / "new.py").write_text(SHOP.format("@dataclass\nclass Receipt:\n    cents: int"))
    environ = environment() | (release_environ(release) if release else {})
    command = [sys.executable, "-c", PROGRAM, quorate_server.hosts]
    output = subprocess.check_output(command, cwd=tmp_path, env=environ, timeout=PATIENCE)
    assert output == b"{'cents': 3}\n"
