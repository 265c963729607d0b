"""The program of the ``locks`` workload that waits at a barrier.

Invariant: when the faults end, every party that still waits gives up.
"""

import asyncio

from quorate.client import OPEN_ACL, AclEntry, Permission
from quorate.client.core.recipes.parties import PartyCore
from quorate.errors import DidNotHappen, OutcomeUnknown, UsageError
from quorate.lab.simulation.checks.barriers import Party
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess
from quorate.lab.simulation.workloads.lock_calls import Audience
from quorate.lab.simulation.workloads.syntax import ParsedStep


class BarrierCall:
    """One ``meet`` step."""

    party: Party

    def __init__(self, process: ClientProcess, step: ParsedStep, audience: Audience) -> None:
        self.process, self.step, self._to = process, step, audience
        self._size = step.options.get("parties", 2)
        self._user = f"party:{len(audience.barriers.parties)}"

    async def run(self) -> None:
        """Wait, and check what the call has said."""
        acl = (*OPEN_ACL, AclEntry(Permission.READ, "digest", self._user))
        barrier = self.process.client.barrier(self.step.name, self._size, acl=acl)
        wait_us = self._to.limited(self.step.options.get("wait", 1 << 62))
        try:
            await barrier.wait(timeout_ms=wait_us / MS)
        except (*CALL_ERRORS, UsageError) as error:
            if not isinstance(error, CALL_ERRORS) and "is in use with parties=" not in str(error):
                raise
            self.party.failure = error
        except asyncio.CancelledError as error:  # a note says that the others may pass
            kind = OutcomeUnknown if hasattr(error, "__notes__") else DidNotHappen
            self.party.failure = kind(f"stops waiting at {barrier.path}")
        party, to = self.party, self._to
        party.is_answered = True
        if party.failure is None:
            outcome = "passed_leaving" if party.has_given_up else "passed"
        else:
            outcome = "in_doubt" if isinstance(party.failure, OutcomeUnknown) else "withdrawn"
        to.counts[f"parties_{outcome}"] += 1
        to.report(self.process.name, str(party.failure or f"passes {barrier.path}"))
        to.barriers.parties_pass_all_or_none(party)
        to.progress.only_faults_leave_a_party_in_doubt(party)

    def observe(self, core: PartyCore) -> Party:
        """Show the checks the party that this call has started."""

        def on_change() -> None:
            self.party.has_given_up |= core.wants_out and not core.was_granted

        self.party = Party(self._user, self.process, core, self._size)
        self._to.barriers.parties[self._user] = self.party
        core.observers.append(on_change)
        return self.party
