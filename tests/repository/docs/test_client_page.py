"""The pages of the client and its recipes are executed."""

from pathlib import Path

import pytest

import quorate
from quorate import client
from repository.docs.test_readme import WITH_AWAIT, blocks, promised_output, run
from support import ROOT
from support.local_cluster import local_cluster, on_ports

PAGES = [
    ROOT / "docs" / name
    for name in (
        "guides/client.md",
        "guides/locks.md",
        "guides/jobs.md",
        "guides/caches.md",
        "guides/feeds.md",
        "operations/groups.md",
        "guides/traces.md",
    )
]
STRICT = [WITH_AWAIT[0], "-X", "dev", "-W", "error", *WITH_AWAIT[1:]]


@pytest.mark.process
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_block_of_the_page_does_what_it_says(page: Path, tmp_path: Path) -> None:
    """The blocks run in order, as at one prompt, and print exactly what the page promises."""
    program = "\n".join(blocks(page.read_text(encoding="utf-8"), "python"))
    promised = promised_output(program)
    assert len(promised) > (10 if page.name in ("client.md", "locks.md") else 0)
    flags = ("--groups", "4", "--nodes", "1") if page.name == "groups.md" else ()
    with local_cluster(tmp_path, *flags) as base_port:
        out = run(STRICT, input=on_ports(program, base_port))
    assert out.splitlines() == promised


def test_the_top_package_exports_the_client() -> None:
    """Every public name of the client is reached as ``quorate.NAME``, as the pages write it."""
    assert all(getattr(quorate, name) is getattr(client, name) for name in client.__all__)
