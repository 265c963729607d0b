"""Generates the ``idempotency`` workload's steps: requests that several processes repeat.

A repeat comes at once, while the first may still run, or much later. A fault usually hits the
account's worker in between. Some requests leave delayed messages or named reminders.
"""

from typing import Final

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.workloads.actors.plan import BankPlan

EVERY_US: Final = 170 * MS


class RepeatsPlan(BankPlan):
    """Has the bank's settings, accounts and faults."""

    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        for client in range(1, scenario.clients + 1):
            self._add(0, client, self._settings(client))
        first_us = min(2 * scenario.settings.election_timeout_ms * MS, scenario.duration_us // 3)
        for number in range(scenario.duration_us // EVERY_US):
            at_us = rng.between(first_us, scenario.duration_us * 9 // 10)
            key, other = rng.some(self._keys, 2)
            if rng.chance(0.15):
                self._unheard_receipt(at_us, f"transfer {key} {other} think=20ms key={number}", key)
            else:
                self._repeat(at_us, f"{self._request(key, other)} key={number}")
            if rng.chance(0.3):
                self._add(at_us + rng.draw(5 * MS), self._client(), f"deposit {key}")
        if rng.chance(0.1):
            self._clock(rng.draw(scenario.duration_us + 1), *rng.some(self._keys, 2))

    def _request(self, key: str, other: str) -> str:
        rng, mail = self._rng, self._maybe(0.25, "mail")
        if rng.chance(0.01):
            return f"poison {key}{mail}"
        return rng.pick(
            (
                f"deposit {key}{self._maybe(0.4, f'down={self._span(30, 300)}')}",
                f"deposit {key} poor={rng.between(10, 150)}ms",
                f"deposit {key} mail{self._maybe(0.6, f'delay={self._span(50, 600)}')}",
                f"transfer {key} {other} think={self._span(1, 40)}{self._maybe(0.1, 'fail')}{mail}",
                f"post {key} {other} {key} delay={self._span(50, 600)}{mail}",
                f"plan {key} after={self._span(20, 400)} times={rng.between(1, 3)}{mail}",
            )
        )

    def _repeat(self, at_us: int, request: str) -> None:
        rng = self._rng
        self._add(at_us, self._client(), request)
        if rng.chance(0.5):
            self._add(at_us + rng.draw(rng.pick((3, 30)) * MS), self._client(), self._fault())
        for _ in range(rng.between(1, 3)):
            self._add(at_us + rng.draw(rng.pick((1, 30, 300, 900)) * MS), self._client(), request)

    def _unheard_receipt(self, at_us: int, request: str, key: str) -> None:
        """A worker saves a call, and dies before it hears of that."""
        self._play(
            at_us,
            *((0, f"get {key}"), (20, request), (42, f"deafen {key} for=100ms")),
            *((80, f"kill {key} for=50ms"), (self._rng.draw(200), f"*{request}")),
        )
