"""Shrinking: minimise a failing scenario while it still violates the same property.

Delta debugging (Zeller & Hildebrandt 2002) over faults and requests, then simpler values. Large
cuts come first, because they speed up every later attempt:

    1. everything after the failure; fewer groups; one node and one client; shorter runs;
       earlier snapshots; whole clients and fault kinds
    2. actions together with what undoes them, then single actions, then requests
    3. fewer nodes, better links, rounder times
    4. default settings: last, because a default may need many requests to reach a bug

This works because random streams are named (``world.py``): the remaining parts draw the same values
as before. The caller supplies the function that runs a scenario.

Invariants:
    * the result violates the same property as the original
    * shrinking is deterministic and tries at most ``runs_max`` scenarios, none twice
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from itertools import count
from typing import Any, NamedTuple, TypeVar

from quorate.errors import UsageError
from quorate.lab.campaigns.trial import Failure
from quorate.lab.simulation.faults.actions import Action, nodes_of
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.properties import Kind
from quorate.lab.simulation.scenario import RunSettings, Scenario, Step

RUNS_MAX = 600
GRIDS_US = (1_000_000, 100_000, 10_000, 1_000)
GAPS_US = (100_000, 500_000, 1_000_000)
CALM_US = 5_000_000  # bounds attempts that never recover; matters only to liveness
EAGER_BYTES = (1, 200)
PROVOKED_ROUNDS = 3
STEPS_FEW = 5
SEQUENCE_US = 10_000
ROUNDED_MAX = 12
MARGIN_US = 1_000
_T = TypeVar("_T")

_UNDOES = {
    "restart": ("crash", "tear", "crash-after", "kill", "restart-and-crash", "wipe", "fail-sync"),
    "restart-and-crash": ("crash", "crash-after", "kill"),
    "resume": ("pause",),
    "unclog": ("clog",),
    "heal-disk": ("fail-sync", "fail-reads", "fill"),
    "slow-disk": ("slow-disk",),
    "slow-node": ("slow-node",),
    "drift-clock": ("drift-clock",),
    "link-quality": ("link-quality",),
    "heal": (
        "partition", "partial", "isolate", "isolate-inbound", "isolate-outbound", "bridge",
        "chain", "cut",
    ),
}  # fmt: skip


class Shrunk(NamedTuple):
    """Progress of shrinking.

    Attributes:
        scenario: the smallest that failed so far.
        failure: how it fails.
        runs: scenarios tried so far.
        is_finished: nothing is left to try.
    """

    scenario: Scenario
    failure: Failure
    runs: int
    is_finished: bool = False


Fails = Callable[[Scenario], Failure | None]


def shrink(
    scenario: Scenario,
    fails: Fails,
    *,
    runs_max: int = RUNS_MAX,
    progress: Callable[[Shrunk], None] | None = None,
) -> Shrunk:
    """Minimise a failing scenario.

    Args:
        scenario: must fail.
        fails: runs a scenario; None when all is well. It may raise ``BudgetSpent``.
        runs_max: bound on the runs; the smallest found by then is the result.
        progress: called after each run.

    Raises:
        UsageError: the scenario does not fail.
    """
    failure = fails(scenario)
    if failure is None:
        raise UsageError("this scenario does not fail: there is nothing to shrink")
    shrinker = _Shrinker(Shrunk(scenario, failure, 1), fails, runs_max, progress)
    with suppress(BudgetSpent):
        shrinker.work()
        return shrinker.state._replace(is_finished=True)
    return shrinker.state


class BudgetSpent(Exception):
    """The runs or the time are used up."""


class _Shrinker:
    """The smallest failing scenario so far, and the attempts to make it smaller."""

    def __init__(
        self,
        state: Shrunk,
        fails: Fails,
        runs_max: int,
        progress: Callable[[Shrunk], None] | None,
    ) -> None:
        self.state = state
        self._fails = fails
        self._runs_max = runs_max
        self._progress = progress
        self._tried = {state.scenario}
        self._failures = {state.scenario: state}

    @property
    def _best(self) -> Scenario:
        return self.state.scenario

    def work(self) -> None:
        """Make everything smaller until nothing gets smaller any more."""
        self._until(self.state.failure.at_us + MARGIN_US)
        for round_number in count():
            before = self._best
            self._cut_groups()
            if self._without_cluster():
                return
            self._cut_time()
            if round_number < PROVOKED_ROUNDS:
                self._provoke()
                self._cut_time()
            self._cut_kinds()
            self._cut_actions()
            self._cut_steps()
            self._simplify()
            if self._best == before:
                self._reset_settings()
                return

    def _try(self, scenario: Scenario) -> bool:
        """Whether it fails the same way; then it is the new best."""
        if scenario in self._tried:
            return False
        if self.state.runs >= self._runs_max:
            raise BudgetSpent
        self._tried.add(scenario)
        try:
            found = self._fails(scenario)
        except UsageError:  # the reduced scenario is invalid
            found = None
        is_same = found is not None and found.broken.name == self.state.failure.broken.name
        if found is not None and is_same:
            self.state = self._failures[scenario] = Shrunk(scenario, found, self.state.runs + 1)
        else:
            self.state = self.state._replace(runs=self.state.runs + 1)
        if self._progress is not None:
            self._progress(self.state)
        return is_same

    def _with(self, **changes: Any) -> bool:
        return self._try(replace(self._best, **changes))

    def _without_cluster(self) -> bool:
        """Try one node and no faults, as most bugs of a state machine need; True if that is all."""
        alone = replace(self._best, nodes=1, spares=0, actions=(), settings=RunSettings())
        if not self._try(_in_sequence(alone)):
            self._try(alone)
            return False
        self._cut_steps()
        self._try(_in_sequence(self._best))
        return True

    def _provoke(self) -> None:
        """Snapshot sooner and keep no log behind it, so that fewer requests reach the bug.

        Other settings also change the timing, which can lose the failure. So each is tried with
        the faults as they are, and with one restart of all nodes in their place.
        """
        best = self._best
        if not best.actions and len(best.steps) <= STEPS_FEW:
            return
        now = best.settings.snapshot_bytes_min
        for size in sorted({min(now, max(1, size)) for size in (*EAGER_BYTES, now // 4, now // 2)}):
            for keep in (0, best.settings.log_keep_entries):
                settings = replace(best.settings, snapshot_bytes_min=size, log_keep_entries=keep)
                if settings == best.settings or self._with(settings=settings):
                    return
                if len(best.steps) > ROUNDED_MAX and self._with(
                    settings=settings, actions=_restart_of_all(best)
                ):
                    return

    # ---- removal ---------------------------------------------------------------------------------

    def _cut_time(self) -> None:
        """Cut everything after the failure, then try shorter runs."""
        failure = self.state.failure
        self._until(failure.at_us + MARGIN_US)
        if failure.broken.kind is Kind.SAFETY:
            self._with(calm_us=min(CALM_US, self._best.calm_us))
        for share in (0.05, 0.1, 0.25, 0.5, 0.75, 0.9):
            if self._until(int(self._best.duration_us * share)):
                break
        times = [action.at_us for action in self._best.actions]
        times += [step.at_us for step in self._best.steps]
        self._until(max(times, default=0) + MARGIN_US)

    def _until(self, end_us: int) -> bool:
        best = self._best
        if end_us >= best.duration_us:
            return False
        return self._with(
            duration_us=end_us,
            actions=tuple(action for action in best.actions if action.at_us <= end_us),
            steps=tuple(step for step in best.steps if step.at_us < end_us),
        )

    def _cut_groups(self) -> None:
        """Try fewer groups, without the faults of the others."""
        for groups in range(2, self._best.groups):
            actions = tuple(each for each in self._best.actions if each.group <= groups)
            if self._with(groups=groups, actions=actions):
                break

    def _cut_kinds(self) -> None:
        """Try without faults, without requests, then without each client and kind of action."""
        self._with(actions=())
        self._with(steps=())
        for client in sorted({step.client for step in self._best.steps}):
            self._with(steps=tuple(step for step in self._best.steps if step.client != client))
        self._with(clients=max((step.client for step in self._best.steps), default=0))
        for name in sorted({action.name for action in self._best.actions}):
            rest = tuple(action for action in self._best.actions if action.name != name)
            self._with(actions=rest)

    def _cut_actions(self) -> None:
        """Delta debugging over causes with what undoes them, then over single actions."""
        self._reduce(_pairs(self._best.actions), self._try_pairs)
        self._reduce(list(self._best.actions), self._try_actions)

    def _try_pairs(self, pairs: Sequence[tuple[Action, ...]]) -> bool:
        return self._try_actions([action for pair in pairs for action in pair])

    def _try_actions(self, actions: Sequence[Action]) -> bool:
        return self._with(actions=tuple(sorted(actions, key=lambda action: action.at_us)))

    def _cut_steps(self) -> None:
        self._reduce(list(self._best.steps), self._try_steps)

    def _try_steps(self, steps: Sequence[Step]) -> bool:
        return self._with(steps=tuple(sorted(steps, key=lambda step: step.at_us)))

    def _reduce(self, items: list[_T], fails: Callable[[Sequence[_T]], bool]) -> None:
        """Leave out ever smaller parts for as long as what is left fails (ddmin)."""
        parts = 2
        while items:
            size = max(1, len(items) // parts)
            is_smaller = False
            at = len(items)
            while at > 0:  # from the end: what is late depends on what is early
                start = max(0, at - size)
                rest = items[:start] + items[at:]
                if fails(rest):
                    items, is_smaller = rest, True
                at = start
            if size == 1 and not is_smaller:
                return
            parts = min(max(2, len(items)), parts * 2)

    # ---- simplification --------------------------------------------------------------------------

    def _simplify(self) -> None:
        # Spares are numbered after the nodes, so removing nodes would renumber them.
        for nodes in range(1, self._best.nodes if not self._best.spares else 1):
            if self._try(_with_nodes(self._best, nodes)):
                break
        for position in range(len(self._best.actions)):
            self._simplify_action(position)
        self._close_gaps()
        self._round_all()

    def _reset_settings(self) -> None:
        usual = RunSettings()
        if (known := self._failures.get(replace(self._best, settings=usual))) is not None:
            self.state = known._replace(runs=self.state.runs)
        elif not self._with(settings=usual):
            for field in fields(RunSettings):
                value = getattr(usual, field.name)
                self._with(settings=replace(self._best.settings, **{field.name: value}))

    def _simplify_action(self, position: int) -> None:
        done = False
        while not done:
            action = self._best.actions[position]
            done = not any(self._put(position, simpler) for simpler in _simpler(action))

    def _put(self, position: int, action: Action) -> bool:
        actions = list(self._best.actions)
        actions[position] = action
        return self._try_actions(actions)

    def _close_gaps(self) -> None:
        """Shorten idle periods."""
        for gap_us in GAPS_US:
            if self._try(_with_gaps_closed(self._best, gap_us)):
                return

    def _round_all(self) -> None:
        """Round times: all at once, then each on the coarsest grid that still fails."""
        for grid_us in GRIDS_US:
            if self._try(_rounded(self._best, grid_us)):
                break
        for position, action in enumerate(self._best.actions[:ROUNDED_MAX]):
            for at_us in _rounder(action.at_us):
                if self._put(position, action._replace(at_us=at_us)):
                    break
        for position, step in enumerate(self._best.steps[:ROUNDED_MAX]):
            for at_us in _rounder(step.at_us):
                steps = list(self._best.steps)
                steps[position] = step._replace(at_us=at_us)
                if self._try_steps(steps):
                    break


def _in_sequence(scenario: Scenario) -> Scenario:
    """The same requests from one client, one after the other."""
    steps = tuple(Step(n * SEQUENCE_US, 1, step.words) for n, step in enumerate(scenario.steps, 1))
    return replace(scenario, clients=1, steps=steps, duration_us=(len(steps) + 1) * SEQUENCE_US)


def _restart_of_all(scenario: Scenario) -> tuple[Action, ...]:
    """Kill and restart every node halfway through the requests."""
    at_us = scenario.steps[len(scenario.steps) // 2].at_us
    nodes = range(1, scenario.nodes + 1)
    return tuple(Action(at_us, name, (node,)) for name in ("kill", "restart") for node in nodes)


def _pairs(actions: Iterable[Action]) -> list[tuple[Action, ...]]:
    """Each action together with what undoes it, by the time of the first."""
    groups: list[list[Action]] = []
    for action in actions:
        undone = _UNDOES.get(action.name, ())
        for group in reversed(groups):
            if group[0].name in undone and _is_about_the_same(group[0], action):
                group.append(action)
                break
        else:
            groups.append([action])
    return [tuple(group) for group in groups]


def _is_about_the_same(cause: Action, cure: Action) -> bool:
    is_same_node = not nodes_of(cure) or nodes_of(cause)[:2] == nodes_of(cure)[:2]
    return is_same_node and cause.group == cure.group


def _with_nodes(scenario: Scenario, nodes: int) -> Scenario:
    """The scenario on fewer nodes; actions on the removed nodes are trimmed or dropped."""
    kept: list[Action] = []
    for action in scenario.actions:
        arguments = tuple(
            tuple(node for node in value if node <= nodes) if isinstance(value, tuple) else value
            for value in action.arguments
        )
        slimmer = action._replace(arguments=arguments)
        if max(nodes_of(slimmer), default=0) <= nodes and () not in arguments:
            kept.append(slimmer)
    return replace(scenario, nodes=nodes, actions=tuple(kept))


def _with_gaps_closed(scenario: Scenario, gap_us: int) -> Scenario:
    """The scenario with every idle period capped at ``gap_us``."""
    times = {action.at_us for action in scenario.actions} | {step.at_us for step in scenario.steps}
    earlier: dict[int, int] = {}
    before_us = now_us = 0
    for at_us in sorted(times):
        now_us += min(gap_us, at_us - before_us)
        earlier[at_us] = now_us
        before_us = at_us
    return replace(
        scenario,
        duration_us=now_us + min(gap_us, scenario.duration_us - before_us),
        actions=tuple(each._replace(at_us=earlier[each.at_us]) for each in scenario.actions),
        steps=tuple(each._replace(at_us=earlier[each.at_us]) for each in scenario.steps),
    )


def _simpler(action: Action) -> Iterator[Action]:
    """The action with one of its arguments simpler: milder links, round numbers."""
    for place, value in enumerate(action.arguments):
        if isinstance(value, LinkQuality):
            simpler: Iterable[Any] = _milder(value)
        elif isinstance(value, int) and abs(value) > 9 and place > 0:
            simpler = (rounded for rounded in _rounder(value) if rounded != value)
        else:
            continue
        for new in simpler:
            arguments = (*action.arguments[:place], new, *action.arguments[place + 1 :])
            yield action._replace(arguments=arguments)


def _milder(quality: LinkQuality) -> Iterator[LinkQuality]:
    perfect = LinkQuality()
    for field in fields(LinkQuality):
        value = getattr(perfect, field.name)
        if getattr(quality, field.name) != value:
            yield replace(quality, **{field.name: value})


def _rounder(value: int) -> Iterator[int]:
    """Values near this one with fewer digits, the roundest first; nothing once it is round."""
    power = 1
    while power * 10 <= abs(value):
        power *= 10
    while power > 1:
        rounded = value // power * power
        if rounded == value:
            return
        yield rounded
        power //= 10


def _rounded(scenario: Scenario, grid_us: int) -> Scenario:
    """Round all times to a grid, keeping their order."""

    def down(at_us: int) -> int:
        return at_us // grid_us * grid_us

    return replace(
        scenario,
        duration_us=-(-scenario.duration_us // grid_us) * grid_us,
        actions=tuple(each._replace(at_us=down(each.at_us)) for each in scenario.actions),
        steps=tuple(each._replace(at_us=down(each.at_us)) for each in scenario.steps),
    )
