"""Generates the ``actors`` workload's steps.

Each run draws a few accounts, a few kinds of call and a few kinds of fault (swarm testing). Calls
come in bursts, and a fault hits the holder of an account within one. *Plots* line up what chance
would rarely bring together. Some runs have no fault but SIGTERM.

Invariant: the same rng and scenario give the same steps.
"""

from typing import Final

from quorate.lab.simulation.checks.actors import ACCOUNTS
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.workloads.actors.steps import CONNECTION_FAULTS, PROCESS_FAULTS
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.world import Rng

EVERY_US: Final = 220 * MS
_MIXES: Final = (
    ("deposit", "deposit", "get"),
    ("transfer", "transfer", "get"),
    ("transfer", "opposite", "deposit", "get"),
    ("post", "post", "deposit", "get"),
    ("promise", "get"),
    ("audit", "audit", "transfer", "deposit"),
)
_FAULTS: Final = (*PROCESS_FAULTS, *CONNECTION_FAULTS[:-1], "kill", "pause", "term", "term")


class BankPlan(StepPlan):
    """Draws the steps of the bank's workloads."""

    def __init__(self, rng: Rng, scenario: Scenario) -> None:
        super().__init__(rng, scenario)
        self._keys = rng.some(ACCOUNTS[:-1], rng.between(2, 4))
        self._verbs = [verb for mix in rng.some(_MIXES, rng.between(1, 3)) for verb in mix]
        self._mail_share = rng.pick((0.0, 0.0, 0.4))
        self._is_calm = not scenario.actions and rng.chance(0.25)
        self._faults = ["term"] if self._is_calm else rng.some(_FAULTS, rng.between(1, 4))
        self._timeout_ms = rng.pick((500, 500, 1_500))
        self._caller = scenario.clients  # it has no worker, unless it is the only client

    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        for client in range(1, scenario.clients + 1):
            self._add(0, client, self._settings(client))
        plots = (
            *(self._drain, self._late_sending, self._late_connection, self._lost_answer),
            *(self._old_route, self._late_outcome, self._late_commit, self._early_message),
            *(self._rejoining, self._unheard_save, self._deposal, self._tampering, self._clock),
            self._late_reader,
        )
        chosen = [self._drain] if self._is_calm else rng.some(plots, rng.between(1, 3))
        # Few calls come before the first election is over.
        first_us = min(2 * scenario.settings.election_timeout_ms * MS, scenario.duration_us // 3)
        self._burst(rng.draw(first_us + 1))
        for _ in range(scenario.duration_us // EVERY_US):
            at_us = rng.between(first_us, scenario.duration_us)
            if rng.chance(0.4):
                keys = rng.pick((self._keys, ACCOUNTS[:-1]))  # bursts would spoil some plots
                rng.pick(chosen)(at_us, *rng.some(keys, 2))
            else:
                self._burst(at_us)
        if not self._is_calm and rng.chance(0.08):
            at_us = rng.draw(scenario.duration_us + 1)
            self._burst(at_us)
            self._play(at_us, (2, f"poison {rng.pick(self._keys)}{self._maybe(0.5, 'mail')}"))
        if not self._is_calm and rng.chance(0.02):  # seldom: it takes 10 to 15 s to notice
            self._add(rng.draw(scenario.duration_us + 1), self._client(), "sever")

    def _settings(self, client: int) -> str:
        rng, is_caller = self._rng, client == self._caller
        return (
            f"settings timeout={3_000 if is_caller else self._timeout_ms}ms"
            f" quiet={rng.pick((20, 100, 300))}ms entry={rng.between(1, self._scenario.groups)}"
            + self._maybe(is_caller or (client > 2) * 0.5, "caller")
            + self._maybe(0.7, "hangup=100ms")
            + self._maybe(0.2, "request=1s")
            + self._maybe(0.0 if self._is_calm else 0.15, f"patience={rng.pick((20, 300))}ms")
            + self._maybe(0.3, f"idle={rng.pick((150, 400))}ms")
            + self._maybe(0.4, "old")
            + self._maybe(0.5, "port")
        )

    def _burst(self, at_us: int) -> None:
        rng = self._rng
        for _ in range(rng.between(2, 7)):
            for text in self._calls(rng.pick(self._verbs)):
                self._add(at_us, self._client(), text)
            at_us += rng.draw(3 * MS)
            if rng.chance(0.12):
                self._add(at_us, self._client(), self._fault())

    def _calls(self, verb: str) -> list[str]:
        rng = self._rng
        key, *others = rng.some(self._keys, len(self._keys))
        to = " ".join(rng.pick(others) for _ in range(rng.pick((1, 1, 2, 3))))
        think, down = f"think={self._span(1, 10, 60)}", self._maybe(0.15, f"down={self._span(300)}")
        mail = self._maybe(self._mail_share, "mail")
        ending = self._maybe(0.15, "fail") + mail
        if verb == "transfer" and rng.chance(0.3):
            to = " ".join(others) + self._maybe(0.1, key) + " nested"
        return {
            "get": f"get {key}",
            "deposit": f"deposit {key}{down}{ending}",
            "transfer": f"transfer {key} {to} {think}{ending}",
            "opposite": f"transfer {key} {others[0]} {think};transfer {others[0]} {key} {think}",
            "audit": f"audit {key} {to} {think}{mail}",
            "post": f"post {key} {to}{down}{ending}",
            "promise": f"promise {key} after={self._span(20, 400)} times={rng.pick((1, 3))}{mail}",
        }[verb].split(";")

    def _fault(self) -> str:
        rng = self._rng
        verb, target = rng.pick(self._faults), self._maybe(0.7, rng.pick(self._keys))
        span = self._span(200) if self._is_calm else self._span(50, 300, 1_200)
        return f"{verb}{target} for={span}" + (f" by={self._span(5, 50)}" if verb == "lag" else "")

    # ---- plots ---------------------------------------------------------------------------------

    def _play(self, at_us: int, *lines: tuple[int, str]) -> None:
        """Steps of the caller, each so many milliseconds after the start; ``*``: of any client."""
        for after_ms, text in lines:
            client = self._client() if text[0] == "*" else self._caller
            self._add(at_us + after_ms * MS, client, text.lstrip("*"))

    def _drain(self, at_us: int, one: str, other: str) -> None:
        """A command that a drain waits for calls another."""
        transfer = f"transfer {one} {other} think={self._rng.between(20, 160)}ms"
        self._play(at_us, (0, f"term {one} for={self._span(200)}"), (self._rng.draw(50), transfer))

    def _late_sending(self, at_us: int, key: str, _other: str) -> None:
        """A sending arrives when its partition has been away, and is back."""
        away_ms = self._timeout_ms + 200
        self._play(
            at_us // 2,
            *((0, f"get {key}"), (20, f"delay for={away_ms + 600}ms"), (20, f"deposit {key}")),
            *((20, f"pause {key} for={away_ms}ms"), (away_ms, f"deposit {key}")),
        )

    def _late_connection(self, at_us: int, key: str, _other: str) -> None:
        """A sending arrives on a connection that its caller has replaced."""
        delay = f"delay for={self._span(300)}"
        self._play(at_us, (0, f"get {key}"), (20, delay), (20, f"deposit {key}"), (21, "strand"))

    def _lost_answer(self, at_us: int, key: str, other: str) -> None:
        """A saved call is sent again, perhaps after its answer has expired."""
        rng = self._rng
        call = rng.pick((f"deposit {key}", f"transfer {key} {other}", f"post {key} {other}"))
        self._play(at_us, (0, f"get {key}"), (20, "mute for=200ms"), (20, call))
        if rng.chance(0.4):
            self._play(at_us, (30, f"clock {key} ahead=1h"), (30, f"*deposit {key}"))
        self._play(at_us, (50, rng.pick(("drop", "drop", f"kill {key} for=50ms"))))

    def _old_route(self, at_us: int, key: str, _other: str) -> None:
        """A caller that hears no news asks a worker that has slept through its session."""
        away_ms = self._timeout_ms + 300
        self._play(
            at_us // 2,
            *((0, f"get {key}"), (20, f"deafen for={away_ms + 50}ms")),
            *((20, f"pause {key} for={away_ms}ms"), (30, f"*deposit {key}")),
            *((30, f"*deposit {key}"), (away_ms, f"get {key}")),
        )

    def _late_outcome(self, at_us: int, one: str, other: str) -> None:
        """The caller of a transfer hears of the commit before the callee does."""
        transfer, delay = f"transfer {one} {other} think=30ms", f"delay {one} for=80ms"
        self._play(at_us, (0, transfer), (35, delay), (70, f"get {other}"))

    def _late_commit(self, at_us: int, one: str, other: str) -> None:
        """A commit arrives after its callee has stopped waiting for it."""
        ending = self._rng.pick(("drop", "drop", "kill", "crash"))
        self._play(
            at_us,
            *((0, f"transfer {one} {other} think=30ms"), (35, f"stall {one} for=110ms")),
            *((50, f"{ending} {one} for=100ms"), (160, f"get {other}")),
        )

    def _late_reader(self, at_us: int, one: str, other: str) -> None:
        """An account loses sight of a command that has read it, and changes before its next."""
        audit = f"audit {one} {other} {other} think=130ms"
        self._play(at_us, (0, audit), (20, f"drop {one}"), (30, f"*deposit {other}"))

    def _early_message(self, at_us: int, one: str, other: str) -> None:
        """A message runs before its sender hears of the save."""
        self._play(
            at_us,
            *((0, f"get {one}"), (20, f"deafen {one} for=100ms"), (20, f"post {one} {other}")),
            *((60, f"get {other}"), (80, f"get {one}")),
        )

    def _rejoining(self, at_us: int, one: str, other: str) -> None:
        """A callee leaves a transaction between two of its calls."""
        transfer = f"transfer {one} {other} {other} {other} think=130ms"
        self._play(at_us, (0, transfer), (100, f"{self._rng.pick(('drop', 'depose'))} {one}"))

    def _unheard_save(self, at_us: int, key: str, _other: str) -> None:
        """A worker dies after a save, and nobody sends the call again."""
        if self._rng.chance(0.5):
            key = ACCOUNTS[-1]  # which nothing else wakes
            call, deaf_ms = f"promise {key} after=200ms", 20
        else:
            call, deaf_ms = f"transfer {key} {_other} think=20ms mail", 45
        self._play(
            at_us,
            *((0, f"get {key}"), (deaf_ms, f"deafen {key} for=100ms"), (20, call)),
            *((70, "kill for=10ms"), (70, f"kill {key} for=50ms")),
        )

    def _deposal(self, at_us: int, key: str, other: str) -> None:
        """A save arrives after the znode of its hold, or of its callee's, was deleted."""
        rng = self._rng
        self._play(
            at_us,
            *(
                (0, f"transfer {key} {other} think=20ms"),
                (25, f"stall {key} for={self._span(100)}"),
            ),
            *((25 + rng.draw(10), f"depose {rng.pick((key, other))}"), (150, f"*get {other}")),
        )

    def _tampering(self, at_us: int, key: str, _other: str) -> None:
        """An operator writes a record that a worker has in memory."""
        self._play(at_us, (0, f"deposit {key}"), (self._rng.draw(20), f"*set {key}"))
        self._burst(at_us + 20 * MS)

    def _clock(self, at_us: int, key: str, _other: str) -> None:
        """A wall clock jumps within a burst."""
        rng = self._rng
        error = f"{rng.pick(('ahead', 'behind'))}={rng.pick((self._span(2_000), '1h', '365d'))}"
        self._burst(at_us)
        self._play(at_us, (rng.draw(30), f"*clock{self._maybe(0.7, key)} {error}"))
