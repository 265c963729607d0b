"""Unpacks the directories that ``stored_killed.py`` has stored, and puts a real node on them."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from zipfile import ZipFile

from released.stored import MovedCluster
from released.stored_objects import shell
from support.harness import PATIENCE, Node, wait_until
from support.releases import LAST


def unpack(case: str, directory: Path) -> Any:
    """Returns what is expected."""
    with ZipFile(Path(__file__).parent / LAST / "killed" / f"{case}.zip") as archive:
        archive.extractall(directory)
    for path in directory.glob("node-1/data/code/*.json"):  # as if the classes had never moved
        path.write_text(path.read_text().replace("/srv/app", str(directory)))
    return json.loads((directory / "expected.json").read_text())


@contextmanager
def killed_node(case: str, directory: Path) -> Iterator[tuple[Node, Any]]:
    """The node, which is not started, and what is expected."""
    expected = unpack(case, directory)
    objects = expected["objects"].format(directory=directory)
    with MovedCluster(directory, (1,), ["--objects", objects] if objects else []) as cluster:
        yield cluster.nodes[1], expected


def serve(node: Node) -> None:
    """Start it, and wait until it serves."""
    node.start()
    wait_until(lambda: node.is_serving() or not node.is_running, PATIENCE, "it serves")
    assert node.is_running, node.log[-1_000:]


def call(node: Node, text: str) -> Any:
    """The result of ``quorate shell call``."""
    return shell(node.server, f"call {text}\n")[0]["result"]
