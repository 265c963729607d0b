"""Mutants of the guard on the writes in a block, and of deletes (docs/guides/locks.md)."""

from typing import Any

from quorate.client import client
from quorate.client.core.requests import Request
from quorate.client.engine import Engine
from quorate.client.guards import EnteredBlock
from quorate.client.recipes.subtree import Subtree
from quorate.lab.mutants.mutant import Group

GROUP = Group("guards", workload="locks", faults=("none",))


@GROUP.mutant(EnteredBlock, "enter", "documentation: locks")
def guards_no_block(_self: EnteredBlock) -> None:
    """The holds of a block, a term or a run guard its writes."""


@GROUP.mutant(client, "write", "documentation: locks")
async def sends_a_write_without_its_guard(engine: Engine, request: Request[Any]) -> Any:
    """A write in a block is sent only while the block's holds last."""
    return await engine.call(request)


@GROUP.mutant(Subtree, "_is_in_use", "documentation: locks")
def deletes_a_subtree_in_use(*_: object) -> bool:
    """A recursive delete refuses a subtree that has contenders, unless it is forced."""
    return False
