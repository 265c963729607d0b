"""A default campaign draws every workload and engine, and reports the situations it reaches."""

import json
from dataclasses import replace

import pytest
from click.testing import CliRunner

from quorate.cli.main import cli
from quorate.consensus.registry import ENGINES
from quorate.lab.campaigns.pages import record
from quorate.lab.simulation.faults import aims
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario, parse_kinds
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Scenario, format_scenario, parse_scenario
from quorate.lab.simulation.situations import SITUATIONS, reached
from quorate.lab.simulation.workloads.catalogue import workload_named, workload_names
from support.seeded_runs import run_seed

DEFAULT = ScenarioOptions(duration_us=0, engine="", is_aimed=True)


def campaign(line: str) -> str:
    result = CliRunner().invoke(cli, ["simulate", "run", "--jobs", "1", *line.split()])
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.sampled
@pytest.mark.parametrize("engine", ENGINES)
def test_a_run_without_faults_reaches_none(engine) -> None:
    """A sign that every run leaves would make the report worthless."""
    options = ScenarioOptions("cells", duration_us=1_000_000, faults=(), engine=engine)
    assert run_seed(1, options).situations == []


def test_a_sign_counts_only_for_its_workload_and_engine() -> None:
    """Workloads and engines use the same words for different things."""
    assert reached({"lost", "older log"}, "locks", "zab") == ["zab-older-log", "hold-lost"]
    assert reached({"lost", "older log"}, "tree", "raft") == []


@pytest.mark.parametrize("start", [0, 7, 10**9])
def test_any_31_seeds_run_every_workload(start) -> None:
    """As docs/guides/simulation.md says."""
    drawn = {aims.workload_of_seed(seed) for seed in range(start, start + 31)}
    assert drawn == set(workload_names())


def test_every_workload_meets_every_engine_and_profiles_name_real_faults() -> None:
    """Within the first 3,000 seeds."""
    met = set()
    for seed in range(3000):
        workload = aims.workload_of_seed(seed)
        engine = aims.draw_engine(seed, workload)
        met.add((workload, engine))
        if faults := aims.draw_profile(seed, workload, engine).faults:
            assert parse_kinds(",".join(faults)) == faults
    assert met == {(workload, engine) for workload in workload_names() for engine in ENGINES}


def test_what_the_user_fixes_is_not_drawn() -> None:
    """No profile adds a fault to `--faults none`."""
    fixed = replace(DEFAULT, workload="tree", engine="zab", faults=(), duration_us=700_000)
    profiled = replace(fixed, faults=None, leases=False, append_bytes_max=77)
    for seed in range(40):
        settings = draw_scenario(seed, profiled, workload_named).settings
        assert (settings.lease_percent, settings.append_bytes_max) == (0, 77)
        drawn = draw_scenario(seed, fixed, workload_named)
        assert (drawn.workload, drawn.engine, drawn.duration_us) == ("tree", "zab", 700_000)
        assert not drawn.actions


def test_every_scenario_of_the_largest_cluster_can_be_read_back() -> None:
    """A violation comes back from its worker as a scenario file."""
    options = replace(DEFAULT, nodes=9, clients=0, duration_us=1_000_000)
    drawn = [draw_scenario(seed, options, workload_named) for seed in range(120)]
    assert max(each.spares for each in drawn) > 9
    assert [parse_scenario(format_scenario(each), "file").spares for each in drawn] == [
        each.spares for each in drawn
    ]


@pytest.mark.long
def test_a_scenario_file_keeps_log_paging() -> None:
    """A violation that needs it replays from its file."""
    options = replace(DEFAULT, workload="cells", duration_us=3_000_000)
    drawn = (draw_scenario(seed, options, workload_named) for seed in range(200))
    paging = (each for each in drawn if each.settings.log_memory_bytes)
    scenario = next(each for each in paging if "log-paged" in Run(each).run().situations)
    assert "log-paged" in Run(parse_scenario(format_scenario(scenario), "file")).run().situations


@pytest.mark.long
def test_a_campaign_says_what_it_reached_and_missed_and_its_seed_shows_it() -> None:
    """Every situation is in one of three lists."""
    options = "--workload cells --duration 3s --faults ambush:figure-8"
    found = json.loads(campaign(f"--seeds 8 {options} --json"))["situations"]
    listed = [*found["reached"], *found["never_reached"], *found["not_run"]]
    assert sorted(listed) == sorted(each.name for each in SITUATIONS)
    assert "snapshot-failed" in found["never_reached"]
    assert {"paxos-orphan", "hold-lost"} <= set(found["not_run"])
    first = found["reached"]["log-truncated"]["first_seed"]
    assert "rare situations: log-truncated" in campaign(f"--first-seed {first} {options}")


@pytest.mark.long
def test_the_page_of_a_seed_names_its_situations_and_keeps_its_digest(tmp_path) -> None:
    """Looking for them during the run changes nothing."""
    brief = replace(DEFAULT, duration_us=2_000_000)
    for seed in range(4, 60):  # until one reaches a situation while its faults last
        events = record(draw_scenario(seed, brief, workload_named), with_situations=True)[1].events
        marked = [it for it in events if it[1] == "i" and it[2].startswith("Rare situation")]
        if marked and marked[0][0] < 2_000_000:
            break
    options = f"--first-seed {seed} --duration 2s --json"
    [run] = json.loads(campaign(f"{options} --html {tmp_path}/run.html"))["runs"]
    assert [run] == json.loads(campaign(options))["runs"]
    assert sorted(line[2].split()[2] for line in marked) == sorted(
        f"{name}:" for name in run["situations"]
    )
    assert marked[0][0] < 2_000_000


@pytest.mark.parametrize("name", ["my dir/a.py:B", "c#/100%20.py:Größe", "a\nb.py:C"])
def test_a_scenario_file_keeps_any_path_of_a_machine(name) -> None:
    """Otherwise a violation cannot come back from its worker."""
    assert parse_scenario(format_scenario(Scenario(1, name)), "file").workload == name
