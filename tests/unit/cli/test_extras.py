"""A command that lacks an extra says which one to install."""

import subprocess
import sys
from pathlib import Path

import pytest

from support.harness import environment
from support.ports import free_base_port


@pytest.mark.parametrize("arguments", ["certs dev", "up --tls --base-port {port}"])
def test_making_certificates_names_its_extra(arguments: str, tmp_path: Path) -> None:
    """It is a usage error, before any node starts."""
    words = arguments.format(port=free_base_port()).split()
    program = "import sys; sys.modules['cryptography'] = None; import quorate.cli.main as m"
    command = [sys.executable, "-c", f"{program}; m.main()", *words]
    done = subprocess.run(
        command, cwd=tmp_path, env=environment(), capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 2
    assert b"pip install 'quorate-raft[tls]'" in done.stderr
