"""Each import contract of pyproject.toml can break. That they hold is checked by ``make``."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support import ROOT

LINT_IMPORTS = Path(sys.executable).with_name("lint-imports")
PLANTED = {
    "cli": "import quorate.lab.simulation.world",
    "client": "import quorate.tree",
    "consensus": "import quorate.storage",
    "consensus/raft": "import quorate.consensus.study",
    "consensus/study/zab": "from quorate.consensus.study import paxos\n"
    "import quorate.consensus.raft.election",
    "node": "import quorate.consensus.raft",
    "protocol": "import quorate.consensus.entry",
    "replication": "import click\nimport quorate.consensus.raft",
    "service": "import quorate.node\nimport quorate.storage",
    "storage": "import quorate.consensus.configuration",
    "tree": "import quorate.service",
}


@pytest.mark.long
@pytest.mark.skipif(
    not LINT_IMPORTS.exists(), reason="import-linter is not installed beside python"
)
def test_each_contract_can_break(tmp_path: Path) -> None:
    """With wrong imports planted in a copy of the sources, no contract is kept."""
    shutil.copytree(ROOT / "src", tmp_path / "src", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    for package, text in PLANTED.items():
        (tmp_path / "src" / "quorate" / package / "planted.py").write_text(text + "\n")
    done = subprocess.run(
        [str(LINT_IMPORTS), "--no-cache"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(tmp_path / "src")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode != 0
    assert re.search(r"Contracts: 0 kept, [1-9]\d* broken", done.stdout), done.stdout + done.stderr
