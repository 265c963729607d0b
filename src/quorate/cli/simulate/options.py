"""Options that determine a run, shared by the subcommands that generate scenarios from seeds."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.options import naming
from quorate.consensus.registry import DEFAULT_ENGINE, ENGINES
from quorate.errors import UsageError
from quorate.lab.simulation.faults.plan import AMBUSH, MEMBERSHIP, ScenarioOptions, parse_kinds
from quorate.lab.simulation.faults.plots import LEFT_ALONE
from quorate.lab.simulation.scenario import (
    CLIENTS_MAX,
    GROUPS_MAX,
    NODES_MAX,
    SCENARIO_BYTES_MAX,
    Scenario,
    parse_scenario,
)
from quorate.lab.simulation.units import format_duration, parse_duration_us
from quorate.lab.simulation.workloads.catalogue import workload_named, workload_names
from quorate.lab.simulation.workloads.workload import Workload
from quorate.user_files import read_text

Command = Callable[..., None]
_RUN_OPTION_NAMES = (
    "groups",
    "nodes",
    "clients",
    "duration",
    "faults",
    "workload",
    "engine",
    "machine",
)


class Duration(click.ParamType[int]):
    """Virtual time, in microseconds."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Read ``60s`` or ``500ms``."""
        if isinstance(value, int):
            return value
        try:
            duration_us = parse_duration_us(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if duration_us <= 0:
            self.fail(f"{value!r}: the duration must be positive", param, ctx)
        return duration_us


machine = click.option(
    "--machine",
    metavar="MODULE:NAME",
    help="Your replicated class or MachineTest, in a module or as FILE.py:NAME.",
)
_run_options = [
    click.option(
        "--nodes",
        type=click.IntRange(1, NODES_MAX),
        help="Voters [default: 3 or 5; in groups 1 or 3].",
    ),
    click.option(
        "--groups",
        type=click.IntRange(2, GROUPS_MAX),
        help="Clusters in a run of the workload groups [default: 2 or 3].",
    ),
    click.option(
        "--clients",
        type=click.IntRange(0, CLIENTS_MAX),
        default=4,
        show_default=True,
        help="Number of clients; each sends one request at a time.",
    ),
    click.option(
        "--duration",
        type=Duration(),
        help="Virtual time with faults; afterwards the cluster must recover "
        "[default: 2s to 60s, by workload].",
    ),
    click.option(
        "--faults",
        default="all",
        show_default=True,
        metavar="KINDS",
        help="all, none, crash,disk or all,-clocks: the kinds each seed draws from; "
        "`quorate simulate faults` lists them.",
    ),
    click.option(
        "--workload",
        type=click.Choice(list(workload_names())),
        help="State machine and client requests to run [default: all, in turn].",
    ),
    click.option(
        "--engine",
        type=click.Choice(list(ENGINES)),
        help="Consensus engine; paxos and zab run without membership changes "
        "[default: chosen by the seed; with --workload or --machine raft].",
    ),
    machine,
]


def run_options(function: Command) -> Command:
    """Add all options that determine a run."""
    for option in reversed(_run_options):
        function = option(function)
    return function


def scenario_options(options: dict[str, Any]) -> ScenarioOptions:
    """What the options demand of scenarios.

    Raises:
        UsageError: conflicting options or unknown faults.
    """
    with naming("--faults"):
        faults = parse_kinds(options["faults"])
    where = options["machine"] or ""
    if where and options["workload"]:
        raise UsageError("--machine is a workload of its own: leave --workload out")
    engine = options["engine"] or DEFAULT_ENGINE
    named = [kind.strip() for kind in options["faults"].split(",")]
    if engine != DEFAULT_ENGINE and MEMBERSHIP in named:
        raise UsageError(f"--faults: the {engine} engine has fixed membership; leave that kind out")
    if options["groups"] and not _workload(options).has_groups:
        raise UsageError("--groups needs --workload groups")
    workload = where or options["workload"] or ""
    needs_raft = bool({MEMBERSHIP, f"{AMBUSH}:{LEFT_ALONE}"} & set(named))
    return ScenarioOptions(
        workload=workload,
        nodes=options["nodes"] or 0,
        clients=options["clients"],
        duration_us=_duration_us(options),
        faults=faults,
        engine=engine if options["engine"] or workload or needs_raft else "",
        groups=options["groups"] or 0,
        is_aimed=not where,  # a seed of a user's state machine is the same run as in pytest
    )


def _workload(options: dict[str, Any]) -> Workload:
    return workload_named(options.get("workload") or "cells")


def _duration_us(options: dict[str, Any]) -> int:
    """0 if each seed draws its workload, and a duration that suits it."""
    is_drawn = not (options.get("workload") or options.get("machine"))
    return options.get("duration") or (0 if is_drawn else _workload(options).usual_duration_us)


def arguments_of(options: dict[str, Any]) -> list[str]:
    """The options as command-line arguments."""
    arguments: list[str] = []
    for name in _RUN_OPTION_NAMES:
        value = options.get(name)
        if name == "duration" and (duration_us := _duration_us(options)):
            value = format_duration(duration_us)
        if value is not None:
            arguments += [f"--{name}", str(value)]
    return arguments


def read_scenario(path: Path, state_machine: str | None) -> Scenario:
    """Read a scenario file.

    Raises:
        UsageError: it is unreadable or invalid, or needs a state machine that was not given.
    """
    try:
        text = read_text(path, SCENARIO_BYTES_MAX, str(path))
    except OSError as error:
        raise UsageError(f"{path}: {error}") from error
    scenario = parse_scenario(text, str(path))
    if state_machine is None and scenario.workload not in workload_names():
        raise UsageError(
            f"{path}: its workload {scenario.workload!r} is not built in "
            f"({', '.join(workload_names())}); if it is a state machine of yours, "
            f"name its MachineTest with --machine MODULE:NAME"
        )
    return scenario
