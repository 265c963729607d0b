"""Code for old feature levels only replays stored logs, so there is never more of it."""

import ast

from quorate.replication import old_levels
from support import ROOT

USES = 44
"""Lower this when a use goes. A new rule belongs to a new level."""


def test_the_constants_of_old_levels_are_used_no_more_often():
    """And each of them is used: the count would hide one that is dead."""
    texts = [file.read_text(encoding="utf-8") for file in (ROOT / "src").rglob("*.py")]
    used = [
        node.id
        for text in texts
        if "LEVEL_WITH_" in text
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)
        if node.id in vars(old_levels) and node.id.startswith("LEVEL_WITH_")
    ]
    assert len(used) == USES
    assert set(used) == {name for name in vars(old_levels) if name.startswith("LEVEL_WITH_")}
