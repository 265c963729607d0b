"""docs/client.md is executed, and names everything that the client has."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from local_cluster import ROOT, local_cluster, on_ports
from test_readme import WITH_AWAIT, blocks, promised_output, run

from quorate import client

PAGE = ROOT / "docs" / "client.md"


@pytest.mark.process
def test_every_block_of_the_page_does_what_it_says(tmp_path: Path) -> None:
    """The blocks run in order, as at one prompt, and print exactly what the page promises."""
    program = "\n".join(blocks(PAGE.read_text(encoding="utf-8"), "python"))
    promised = promised_output(program)
    assert len(promised) > 15
    with local_cluster(tmp_path) as base_port:
        out = run(WITH_AWAIT, input=on_ports(program, base_port))
    assert out.splitlines() == promised


def test_the_page_names_everything() -> None:
    """The page mentions every public method, class and error."""
    text = PAGE.read_text(encoding="utf-8")
    methods = [name for name in vars(client.Client) if not name.startswith("_")]
    assert len(methods) > 20
    missing = [name for name in [*methods, *client.__all__] if not re.search(rf"\b{name}\b", text)]
    assert missing == []
