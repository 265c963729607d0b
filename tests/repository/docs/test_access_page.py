"""access.md is executed: its settings, its users, and its Python against one node."""

import subprocess
import sys
from pathlib import Path

import pytest

from repository.docs.test_readme import blocks, promised_output, run
from support import ROOT
from support.harness import environment, quorate_command
from support.local_cluster import on_ports
from support.ports import free_base_port


@pytest.mark.process
def test_the_page_on_access_does_what_it_says(tmp_path: Path) -> None:
    """Digests, ACLs, SASL and quotas, pasted as they stand, print what the page promises."""
    text = (ROOT / "docs" / "reference/access.md").read_text(encoding="utf-8")
    (settings,), (users,) = blocks(text, "toml"), blocks(text, "text")
    (tmp_path / "quorate.toml").write_text(settings)
    (tmp_path / "users").touch(0o600)
    (tmp_path / "users").write_text(users)
    port = free_base_port()
    node = subprocess.Popen(
        quorate_command(
            *("serve", "--id", "1", "--data", "data", "--config", "quorate.toml"),
            *("--listen", f"127.0.0.1:{port}"),
        ),
        cwd=tmp_path,
        env=environment(),
        stdin=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        program = "".join(blocks(text, "python"))
        printed = run([sys.executable, "-"], input=on_ports(program, port)).splitlines()
        assert printed == promised_output(program)
        assert len(printed) == 5
    finally:
        node.terminate()
        assert node.wait(60) == 0
