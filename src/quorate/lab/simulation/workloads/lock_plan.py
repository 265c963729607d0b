"""Generates the ``locks`` workload's steps: contention, and the faults of clients.

Every run has an election and a lock; some have a semaphore or a barrier too. Each run draws its own
profile (swarm testing). Most faults hit a holder or a request in flight, because a fault that hits
an idle client shows little. The rate of steps does not grow with the number of clients.

Invariant: the same rng and scenario give the same steps.
"""

from typing import Final

from quorate.lab.simulation.faults.actions import DISASTER
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import FAULTS
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.world import Rng

LOCK: Final = "/lock"
ELECTION: Final = "/election"
SEMAPHORE: Final = "/semaphore"
GUARDED: Final = "/guarded"
BUSY: Final = "/busy"
BARRIER: Final = "/barrier"


class LockPlan(StepPlan):
    """Draws the steps of the ``locks`` workload."""

    def __init__(self, rng: Rng, scenario: Scenario) -> None:
        super().__init__(rng, scenario)
        self._locks = rng.pick(((LOCK,), (LOCK, LOCK, SEMAPHORE)))
        self._permits = rng.between(2, 3)
        self._shared_share = rng.pick((0.0, 0.0, 0.5))
        self._delay_share = rng.pick((0.0, 0.0, 0.6))
        self._guarded_share = rng.pick((0.0, 0.5))

    def draw(self) -> None:
        rng = self._rng
        for client in range(1, self._scenario.clients + 1):
            self._add(0, client, self._settings())
            self._add(rng.draw(SECOND), client, self._lead())
            for path in dict.fromkeys(self._locks):
                self._add(rng.draw(SECOND), client, self._lock(path))
        for at_us in self._times(rng.pick((300 * MS, 600 * MS, 2 * SECOND))):
            text = self._lead() if rng.chance(0.3) else self._lock(rng.pick(self._locks))
            self._add(at_us, self._client(), text)
        kinds = (
            *(self._fault, self._fault, self._late_reply, self._lost_reply),
            *(self._unseen_reset, self._intrusion),
        )
        chosen = rng.some(kinds, rng.between(1, len(kinds)))
        for at_us in self._times(rng.pick((700 * MS, 1_500 * MS, 3 * SECOND))):
            rng.pick(chosen)(at_us, self._client())
        if rng.chance(0.5):
            size, fault_share = rng.between(2, 3), rng.pick((0.0, 0.5))
            for at_us in self._times(rng.pick((400 * MS, SECOND))):
                self._meeting(at_us, size, fault_share)
        if rng.chance(0.6):
            self._steps = [self._slow_to_stop(step) for step in self._steps]
            for at_us in self._times(rng.pick((SECOND, 3 * SECOND))):
                self._shutdown(at_us, self._client())
        for at_us in self._times(5 * SECOND) if self._guarded_share else ():
            self._unnoticed_deposal(at_us, self._client())
        for number, action in enumerate(self._scenario.actions):
            if action.name == DISASTER:
                self._hold_in_the_gap(action.at_us, f"/gap-{number}")
        self._steps = [self._widened(step) for step in self._steps]
        self._make_some_resets_one_sided()
        for at_us in self._times(10 * SECOND):
            self._deposal_at_work(at_us)

    def _hold_in_the_gap(self, at_us: int, path: str) -> None:
        """Take a lock that the next cluster has never heard of, and have the others ask for it."""
        holder = self._client()
        self._add(max(0, at_us - 100 * MS), holder, f"lock {path} hold=3s")
        self._add(max(0, at_us - MS), holder, "cut for=3s")
        for client in range(1, self._scenario.clients + 1):
            if client != holder:
                self._add(at_us + MS, client, "reset")
                self._add(at_us + MS, client, f"lock {path} hold=100ms")

    def _times(self, gap_us: int) -> list[int]:
        duration_us = self._scenario.duration_us
        return [self._rng.draw(duration_us) for _ in range(duration_us // gap_us)]

    def _path(self) -> str:
        return self._rng.pick((ELECTION, *self._locks))

    # ---- programs ------------------------------------------------------------------------------

    def _settings(self) -> str:
        rng = self._rng
        return (
            f"settings timeout={rng.pick(('1.5s', '1.5s', '2s', '3s'))}"
            + self._maybe(0.5, f"hangup={rng.pick(('0s', '100ms', '300ms'))}")
            + self._maybe(0.3, "request=1s")
            + self._maybe(0.15, "proxy")
            + self._maybe(0.25, "unnumbered")
        )

    def _delay(self) -> str:
        return self._maybe(self._delay_share, f"delay={self._span(500, 2_000)}")

    def _lead(self) -> str:
        text = f"lead {ELECTION} hold={self._span(2_000, 9_000)}" + self._delay()
        return text + self._maybe(self._guarded_share, "guarded")

    def _lock(self, path: str) -> str:
        if path == SEMAPHORE:
            text = f"lock {path} hold={self._span(2_000, 9_000)} permits={self._permits}"
        else:
            text = f"lock {path} hold={self._span(50, 500, 500, 4_000)}"
            text += self._maybe(self._shared_share, "shared") + self._delay()
        text += self._maybe(0.1, "try") or self._maybe(0.3, f"wait={self._span(5, 300, 2_000)}")
        return text + self._maybe(self._guarded_share, "guarded")

    def _slow_to_stop(self, step: Step) -> Step:
        if step.words[0] not in ("lock", "lead") or self._rng.chance(0.2):
            return step
        return Step(step.at_us, step.client, (*step.words, f"stop={self._span(50, 1_000, 6_000)}"))

    def _widened(self, step: Step) -> Step:
        """Make some deletes recursive, and some a transaction."""
        if step.words[0] != "delete":
            return step
        options = self._maybe(0.3, "all") + self._maybe(0.3, "multi") + self._maybe(0.2, "gently")
        return Step(step.at_us, step.client, (*step.words, *options.split()))

    def _shutdown(self, at_us: int, client: int) -> None:
        """Cancel a holder's work or close its client, while another client waits."""
        rng, path = self._rng, self._path()
        text = self._lead() if path == ELECTION else self._lock(path)
        self._add(at_us, client, f"{text} stop={self._span(1_000)}")
        self._add(at_us + rng.draw(50 * MS), client, f"{rng.pick(('cancel', 'close'))} {path}")

    def _meeting(self, at_us: int, size: int, fault_share: float) -> None:
        """Let the last party arrive just as the first one gives up, perhaps under a fault."""
        rng, first, meet = self._rng, self._client(), f"meet {BARRIER} parties={size}"
        wait_ms = rng.draw(rng.pick((1, 20, 300, 300)))
        self._add(at_us, first, f"{meet} wait={wait_ms}ms")
        for _ in range(size - rng.pick((2, 2, 2, 1))):
            self._add(at_us, self._client(), f"{meet} wait={self._span(300, 3_000)}")
        last_us = max(at_us + wait_ms * MS - rng.draw(rng.pick((2, 10, 40)) * MS), at_us)
        self._add(last_us, self._client(), f"{meet} wait={self._span(1, 300)}")
        if rng.chance(fault_share):
            verb, fault_us = (
                rng.pick(("deafen", "stall", "cut", "close")),
                rng.pick((at_us, last_us)),
            )
            self._add(fault_us, first, f"{verb} for={self._span(300, 3_000)}")
            if rng.chance(0.5):
                self._add(at_us + wait_ms * MS + rng.draw(20 * MS), first, "reset")

    # ---- faults --------------------------------------------------------------------------------

    def _fault(self, at_us: int, client: int) -> None:
        """Hit a holder or any client with one fault, or with two in a row."""
        rng, target = self._rng, self._maybe(0.75, self._path())
        for _ in range(rng.between(1, 2)):
            verb = rng.pick((*FAULTS, "kill", "pause", "reset"))
            lag = f" by={self._span(50, 500)}" if verb == "lag" else ""
            self._add(at_us, client, f"{verb}{target} for={self._span(500, 4_000, 4_000)}{lag}")
            at_us += rng.draw(SECOND)

    def _late_reply(self, at_us: int, client: int) -> None:
        """Slow a holder's connection, then silence the holder while replies are in flight."""
        rng, path = self._rng, self._path()
        self._add(at_us, client, f"lag {path} for=1500ms by={self._span(500)}")
        verb = rng.pick(("pause", "cut"))
        self._add(at_us + rng.draw(1_500 * MS), client, f"{verb} {path} for={self._span(5_000)}")

    def _unseen_reset(self, at_us: int, client: int) -> None:
        """Reset the connection of a paused holder, which may resume before or after its session."""
        rng, path = self._rng, self._path()
        self._add(at_us, client, f"pause {path} for={self._span(500, 2_000, 2_000)}")
        self._add(at_us + rng.draw(200 * MS), client, f"reset {path} for={self._span(1, 1_000)}")

    def _lost_reply(self, at_us: int, client: int) -> None:
        """Lose a create or a delete, or the reply to it."""
        rng, path = self._rng, self._rng.pick(self._locks)
        self._add(at_us, client, f"{rng.pick(('deafen', 'stall'))} for={self._span(2_000)}")
        self._add(at_us, client, f"release {path}")
        self._add(at_us, client, self._lock(path))
        if rng.chance(0.7):
            self._add(at_us + rng.draw(20 * MS), client, "reset")

    def _unnoticed_deposal(self, at_us: int, client: int) -> None:
        """Delete the znode of a holder that hears nothing, so that only guards stop its writes."""
        self._add(at_us, client, f"lock {GUARDED} hold=1s guarded")
        self._add(at_us + 100 * MS, client, "deafen for=700ms")
        self._add(at_us + 100 * MS, self._client(), f"delete {GUARDED}")

    def _deposal_at_work(self, at_us: int) -> None:
        """Delete the znode of a holder whose work takes time to stop, while another one waits."""
        self._add(at_us, self._client(), f"lock {BUSY} hold=1s stop={self._span(1_000)}")
        self._add(at_us + 100 * MS, self._client(), f"lock {BUSY} hold=50ms")
        self._add(at_us + 200 * MS, self._client(), f"delete {BUSY}")

    def _intrusion(self, at_us: int, client: int) -> None:
        """Delete a contender's znode, or create one that only looks like a contender's."""
        rng = self._rng
        text = f"delete {self._path()} place={rng.pick((1, 1, 2, 3))}"
        self._add(at_us, client, f"litter {LOCK}" if rng.chance(0.1) else text)
