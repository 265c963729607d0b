"""The ``jobs`` workload's steps: their syntax, and how a run draws them.

Settings and the faults of clients are those of ``programs.py``. Each run draws its own profile
(swarm testing), and most faults hit the job's leader. docs/internals/workloads.md describes the
verbs.

Invariant: the same rng and scenario give the same steps.
"""

from typing import Final

from quorate.lab.simulation.faults.disaster_plan import has_disaster
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import FAULTS
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.units import parse_duration_us
from quorate.lab.simulation.workloads.programs import PROCESS_STEPS
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.workloads.syntax import at_least
from quorate.lab.simulation.world import Rng

JOB: Final = "/job"
INTRUSIONS: Final = ("erase", "garble", "postdate", "depose", "forbid")

STEPS: Final = PROCESS_STEPS.extended(
    {
        "job": "JOB? every= work= all skip",
        "leave": "JOB? for=",
        "clock": "JOB? ahead= behind=",
        **dict.fromkeys(INTRUSIONS, "JOB?"),
        "forbid": "JOB? for=",
    },
    JOB=JOB,
    **dict.fromkeys(("ahead", "behind"), parse_duration_us),
    every=at_least("1ms"),
)


class JobPlan(StepPlan):
    """Draws the steps of the ``jobs`` workload."""

    def __init__(self, rng: Rng, scenario: Scenario) -> None:
        super().__init__(rng, scenario)
        self._periods = rng.some(("100ms", "300ms", "700ms", "2s"), rng.pick((1, 1, 2)))
        self._work = rng.pick(("10ms", "10ms", "200ms", "1s", "5s"))
        self._missed = rng.pick(("", "", "all", "skip"))
        if has_disaster(scenario) and rng.chance(0.5):
            self._missed = "all"  # the others seldom reach back into the gap

    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        for client in range(1, scenario.clients + 1):
            options = [f"timeout={rng.pick(('1.5s', '1.5s', '3s'))}"]
            options += [each for each in ("hangup=100ms", "request=1s") if rng.chance(0.3)]
            options += [each for each in ("proxy", "unnumbered") if rng.chance(0.3)]
            self._add(0, client, f"settings {' '.join(options)}")
            self._job(rng.draw(SECOND), client)
        kinds = (self._fault, self._fault, self._lost_reply, self._leave, self._clock, self._job)
        rarer = (self._intrusion, self._deposal, self._lapse, self._lost_reply)
        chosen = rng.some((*kinds, *rarer), rng.between(1, 5))
        for _ in range(scenario.duration_us // rng.pick((700 * MS, 1_500 * MS, 3 * SECOND))):
            rng.pick(chosen)(rng.draw(scenario.duration_us), self._client())
        self._make_some_resets_one_sided()

    def _target(self) -> str:
        return JOB if self._rng.chance(0.8) else ""

    def _job(self, at_us: int, client: int) -> None:
        every = self._rng.pick(self._periods)
        self._add(at_us, client, f"job every={every} work={self._work} {self._missed}")

    def _leave(self, at_us: int, client: int) -> None:
        self._add(at_us, client, f"leave {self._target()} for={self._span(2_000)}")

    def _clock(self, at_us: int, client: int) -> None:
        rng = self._rng
        error = self._span(2_000) if rng.chance(0.6) else rng.pick(("7200s", "31536000s"))
        self._add(at_us, client, f"clock {self._target()} {rng.pick(('ahead', 'behind'))}={error}")

    def _fault(self, at_us: int, client: int) -> None:
        verb = self._rng.pick((*FAULTS, "kill", "pause", "cut", "close"))
        lag = f" by={self._span(50, 500)}" if verb == "lag" else ""
        self._add(at_us, client, f"{verb} {self._target()} for={self._span(500, 4_000)}{lag}")

    def _lost_reply(self, at_us: int, client: int) -> None:
        """Slow the leader down, so that the next fault finds one of its requests in flight."""
        rng = self._rng
        self._add(at_us, client, f"lag {JOB} for=2s by={self._span(100, 300)}")
        at_us += rng.draw(2 * SECOND)
        verb = rng.pick(("deafen", "deafen", "stall", "pause", "leave"))
        self._add(at_us, client, f"{verb} {JOB} for={self._span(3_000)}")
        if rng.chance(0.6):
            self._add(at_us + rng.draw(300 * MS), client, f"reset {JOB}")

    def _deposal(self, at_us: int, client: int) -> None:
        """Let a slow leader's writes arrive when it no longer leads."""
        self._add(at_us, client, f"lag {JOB} for=3s by={self._span(100, 300)}")
        self._add(at_us + self._rng.draw(SECOND), client, "depose")

    def _lapse(self, at_us: int, client: int) -> None:
        """Let the leader's lease run out while its session lives."""
        self._add(at_us, client, f"deafen {JOB} for={self._rng.between(1_200, 1_800)}ms")

    def _intrusion(self, at_us: int, client: int) -> None:
        verb = self._rng.pick(INTRUSIONS)
        self._add(at_us, client, f"forbid for={self._span(3_000)}" if verb == "forbid" else verb)
