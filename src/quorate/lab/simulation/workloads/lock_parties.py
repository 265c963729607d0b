"""The programs of the ``locks`` workload that wait at barriers, as ``Barrier.wait`` does.

Invariant: when the faults end, every party that still waits gives up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial

from quorate.client.core.participant import Stage
from quorate.client.core.parties import PartyCore
from quorate.client.core.session import CLOSE_TIMEOUT_MS
from quorate.errors import OutcomeUnknown
from quorate.lab.simulation.checks.barriers import BarrierChecker, Party
from quorate.lab.simulation.checks.lock_progress import LockProgressChecker
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.world import World


class Parties:
    """All waits at barriers.

    Attributes:
        active: those of living processes that have not cleaned up yet.
    """

    def __init__(
        self,
        world: World,
        checker: BarrierChecker,
        progress: LockProgressChecker,
        counts: Counter[str],
        report_event: Callable[[str, str], None],
    ) -> None:
        self.active: list[Party] = []
        self._world, self._checker, self._progress = world, checker, progress
        self._counts, self._report_event = counts, report_event

    def wait(self, process: ClientProcess, path: str, size: int, wait_us: int) -> None:
        """Start a party."""
        note = b"party %d" % len(self._checker.parties)
        party = Party(note, process, PartyCore(path, size, note=note, wait=wait_us > 0), size)
        self._checker.parties[note] = party
        self.active.append(party)
        party.core.observers.append(partial(self._on_change, party))
        process.enter(party.core)
        process.after(wait_us or CLOSE_TIMEOUT_MS * MS, partial(self._give_up, party))

    def cancel(self, process: ClientProcess, path: str) -> None:
        """Let a process stop waiting at a barrier."""
        for party in self.active:
            if party.process is process and party.core.parent == path:
                self._give_up(party)

    def forget(self, process: ClientProcess) -> None:
        """Drop the parties of a dead process."""
        self.active = [party for party in self.active if party.process is not process]

    def _give_up(self, party: Party) -> None:
        if not party.is_answered:
            party.process.core.leave(party.core, self._world.now_ms)

    def _on_change(self, party: Party) -> None:
        if party.core.is_decided():
            self._answer(party)
        elif party.core.stage is Stage.LEAVING:
            party.process.after(CLOSE_TIMEOUT_MS * MS, partial(self._answer, party))
        if party.core.stage is Stage.OUT and party in self.active:
            self.active.remove(party)

    def _answer(self, party: Party) -> None:
        if party.is_answered:
            return
        party.is_answered, party.failure = True, party.core.conclude()
        if party.failure is None:
            outcome = "passed_leaving" if party.core.wants_out else "passed"
        else:
            outcome = "in_doubt" if isinstance(party.failure, OutcomeUnknown) else "withdrawn"
        self._counts[f"parties_{outcome}"] += 1
        self._report_event(party.process.name, str(party.failure or f"passes {party.core.parent}"))
        self._checker.parties_pass_all_or_none(party)
        self._progress.only_faults_leave_a_party_in_doubt(party)
