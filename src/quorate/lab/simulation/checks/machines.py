"""Safety and liveness of machines and their coordinator."""

from typing import Final

from quorate.lab.simulation.properties import liveness, safety

_SOURCE: Final = "documentation: machines"


class MachineChecker:
    """The properties of a fleet. ``IdentityChecker`` sees a group that is founded twice."""

    @safety(_SOURCE)
    def only_removed_replicas_are_deleted(self, key: object, *, is_voter: bool) -> str | None:
        """A machine deletes no directory of a node that votes."""
        return f"{key} is deleted, but its leader counts on it" if is_voter else None

    @safety("RAMCloud: crash recovery")
    def rebuilds_keep_all_writes(self, lost: list[str], back: list[str]) -> str | None:
        """After any rebuild every acknowledged create is there, and no deleted znode."""
        return f"lost: {lost[:5]}; deleted and back: {back[:5]}" if lost or back else None

    @liveness(_SOURCE)
    def groups_become_whole(self, flaws: list[str]) -> str | None:
        """Without an operator, every group gets all its replicas, spread over the zones."""
        return "; ".join(flaws) or None
