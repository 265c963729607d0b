"""Mutants of the guard on the writes in a block (docs/guides/locks.md)."""

from quorate.client.guards import EnteredBlock
from quorate.lab.mutants.mutant import Group

GROUP = Group("guards", workload="locks", faults=("none",))


@GROUP.mutant(EnteredBlock, "enter", "documentation: locks")
def guards_no_block(_self: EnteredBlock) -> None:
    """The holds of a block, a term or a run guard its writes."""
