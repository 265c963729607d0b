"""What a run of the tests relies on: tiers, shares, ports, and the evidence of a failure."""

import os
import re
import socket
import subprocess
import sys

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions
from support import ROOT
from support.harness import PATIENCE, is_alive, wait_until
from support.ports import BLOCK_SIZE, HOST, free_base_port, free_ports

ENVIRONMENT = os.environ | {
    "PYTHONPATH": os.pathsep.join(str(ROOT / folder) for folder in ("tests", "src"))
}

TIERED = """
import pytest
def test_plain(): ...
@pytest.mark.long
def test_slow(): ...
@pytest.mark.process
def test_real(): ...
@pytest.mark.process
@pytest.mark.short
@pytest.mark.parametrize("system", ["ours", pytest.param("theirs", marks=pytest.mark.long)])
def test_both(system): ...
@pytest.mark.parametrize("seed", range(6))
def test_sweep(seed): ...
@pytest.mark.parametrize("seed", argvalues=[47, 11])
def test_chosen(seed): ...
@pytest.mark.sampled
@pytest.mark.parametrize(["engine"], [["raft"], ["zab"]])
def test_sampled(engine): ...
"""

FAILING = """
import pytest
@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    (tmp_path_factory.mktemp("shared") / "up.log").write_text("shared")
def test_passes(shared, tmp_path):
    (tmp_path / "log").write_text("another test's")
def test_fails(shared, tmp_path, tmp_path_factory):
    (tmp_path_factory.mktemp("more") / "log").write_text("more")
    (tmp_path / "node-1").mkdir()
    (tmp_path / "node-1" / "log").write_text("own")
    assert False
"""

CROWDED = """
import pathlib, time, pytest
def note(line):
    with pathlib.Path("order").open("a") as order:
        order.write(line + "\\n")
ALONE = pytest.param("alone", marks=pytest.mark.alone)
@pytest.mark.parametrize("name", ["a", ALONE, *"bcdef", ALONE])
def test_it(name):
    note(f"begin {name}")
    time.sleep(0.3 if name == "alone" else 0.1)
    note(f"end {name}")
"""

SHARED = """
import pytest
@pytest.fixture(scope="module")
def costly(): ...
def test_virtual(): ...
@pytest.mark.process
@pytest.mark.parametrize("case", "abc")
def test_together(costly, case): ...
@pytest.mark.process
@pytest.mark.parametrize("case", "abcdefghi")
def test_apart(case): ...
@pytest.mark.process
@pytest.mark.lasts(seconds=60)
def test_slow(): ...
"""

SPREAD = """
import pytest, time
@pytest.mark.parametrize("case", range(7))
def test_virtual(case): time.sleep(0.2)
@pytest.mark.process
@pytest.mark.lasts(seconds=60)
@pytest.mark.parametrize("case", range(2))
def test_slow(case): time.sleep(0.2)
"""


def run_pytest(directory, text, *arguments):
    (directory / "test_it.py").write_text(text)
    (directory / "pytest.ini").write_text("[pytest]\n")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "support.tiers"]
    command += ["-p", "support.shares", "-p", "support.order", "-p", "support.minutes"]
    command += ["-p", "support.failures", f"--basetemp={directory / 'tmp'}", *arguments]
    done = subprocess.run(
        command, cwd=directory, env=ENVIRONMENT, capture_output=True, text=True, check=False
    )
    return done.stdout


@pytest.mark.long
def test_the_two_tiers_run_every_test(tmp_path):
    """Each kind of test is in its tier, and none is left out of both."""
    short, long = (
        set(re.findall(r"(?m)^test_it.py::test_(\S+)$", run_pytest(tmp_path, TIERED, "--co", tier)))
        for tier in ("--tier=short", "--tier=long")
    )
    assert short == {"plain", "both[ours]", "sweep[0]", "chosen[47]", "chosen[11]", "sampled[raft]"}
    late = {f"sweep[{seed}]" for seed in range(1, 6)}
    assert long == {"slow", "real", "both[ours]", "both[theirs]", "sampled[zab]", *late}


@pytest.mark.long
def test_the_short_tier_imports_only_modules_that_may_have_its_tests(tmp_path):
    """The long tier imports them all."""
    modules = {
        "slow": "pytestmark = pytest.mark.long",
        "real": "pytestmark = [pytest.mark.process]",
        "mixed": "pytestmark = pytest.mark.process\n@pytest.mark.short",
        "unsure": "pytestmark = pytest.mark.long if False else []",
    }
    for name, marks in modules.items():
        text = f"import pytest\nprint('imports {name}')\n{marks}\ndef test_it(): ..."
        (tmp_path / f"test_{name}.py").write_text(text)
    for tier, wanted in (("short", {"mixed", "unsure"}), ("long", set(modules))):
        printed = run_pytest(tmp_path, "", "--co", "-s", "--tier", tier)
        assert set(re.findall(r"imports (\w+)", printed)) == wanted


@pytest.mark.long
def test_a_slow_test_of_the_short_tier_is_named(tmp_path):
    """It passes all the same."""
    text = "import time\ndef test_quick(): ...\ndef test_slow(): time.process_time = lambda: 99"
    printed = run_pytest(tmp_path, text, "--tier=short", "-n", "1")
    assert re.findall(r"SLOW test_it.py::(\w+)", printed) == ["test_slow"]
    assert "2 passed" in printed


@pytest.mark.long
def test_few_seeds_leaves_out_only_the_rest_of_sweeps(tmp_path):
    """Chosen seeds and slow tests stay."""
    listed = run_pytest(tmp_path, TIERED, "--co", "--few-seeds")
    assert re.findall(r"test_sweep\[(\d)\]", listed) == ["0"]
    assert "(5 deselected)" in listed


@pytest.mark.long
def test_the_shares_run_every_real_test_once_and_take_equally_long(tmp_path):
    """Each has the tests in virtual time and those of releases; a module's fixture is made once."""
    (released := tmp_path / "tests" / "released").mkdir(parents=True)
    (released / "test_old.py").write_text(
        "import pytest\n@pytest.mark.process\ndef test_old(): ..."
    )
    listings = [run_pytest(tmp_path, SHARED, "--co", f"--share={number}/3") for number in (1, 2, 3)]
    shares = [set(re.findall(r"(?m)^\S+::test_(\S+)$", listing)) for listing in listings]
    assert set.intersection(*shares) == {"virtual", "old"}
    slow, mixed, apart = (share - {"virtual", "old"} for share in shares)
    assert slow == {"slow"}
    assert {"together[a]", "together[b]", "together[c]"} < mixed
    assert (len(mixed), len(apart), len(mixed | apart)) == (6, 6, 12)


@pytest.mark.long
def test_slow_tests_begin_at_once_and_the_run_names_its_minutes(tmp_path):
    """They stand last in their file; one worker is left for the tests in virtual time."""
    printed = run_pytest(tmp_path, SPREAD, "-vv", "-n", "3", "--dist=worksteal", "--minutes")
    ended = re.findall(r"\[(gw\d)\].* PASSED test_it.py::test_(\w+)", printed)
    assert sorted(dict(reversed(ended)).values()) == ["slow", "slow", "virtual"]
    assert re.search(r"(?m)^ +9 +\d\.\d +\d\.\d  in all$", printed)


def test_totals_that_are_too_low_fail(totals):
    """A figure must exceed its floor."""
    options = ScenarioOptions("cells", 1, duration_us=500_000, faults=())
    assert totals(range(2), options, acknowledged=0)["unknown"] == 0
    with pytest.raises(AssertionError, match="'unknown': 0"):
        totals(range(2), options, acknowledged=0, unknown=0)


@pytest.mark.long
def test_no_test_runs_beside_one_marked_alone(tmp_path):
    """Those that have begun end first, and the others wait until the last such test ends."""
    assert "8 passed" in run_pytest(tmp_path, CROWDED, "-p", "support.alone", "-n", "2")
    before, after = (tmp_path / "order").read_text().split("begin alone\n", 1)
    assert before.count("begin") == before.count("end")
    assert after.startswith("end alone\nbegin alone\nend alone\n")


@pytest.mark.long
def test_a_run_can_stop_between_two_tests_marked_alone(tmp_path):
    """The other workers do not wait for the second one."""
    failing = CROWDED + '    assert name != "alone"\n'
    assert "1 failed" in run_pytest(tmp_path, failing, "-p", "support.alone", "-n", "2", "-x")


@pytest.mark.long
def test_a_failure_leaves_its_logs_and_is_named_last(tmp_path):
    """The logs of its own and of shared nodes are kept, also from a worker, and no others."""
    lines = run_pytest(tmp_path, FAILING, "-n", "1").splitlines()
    (kept,) = (tmp_path / "build" / "failures").iterdir()
    assert lines[-3].startswith("FAILED test_it.py::test_fails")
    assert lines[-2] == f"LOGS test_it.py::test_fails: {kept}"
    assert sorted(path.read_text() for path in kept.rglob("*log")) == ["more", "own", "shared"]
    run_pytest(tmp_path, FAILING.replace("assert False", ""))
    assert not kept.exists(), "the logs of a failure go when the test passes"


@pytest.mark.process
def test_nodes_end_with_a_killed_test_run(tmp_path):
    """A node that outlived it would keep ports of a block that the next run claims."""
    code = f"""if True:
        import os, pathlib
        from support.harness import Cluster
        cluster = Cluster(pathlib.Path({str(tmp_path)!r}), 1)
        cluster.start()
        print(cluster.nodes[1].process.pid, flush=True)
        os.kill(os.getpid(), 9)
    """
    command = [sys.executable, "-c", code]
    pid = int(subprocess.run(command, env=ENVIRONMENT, stdout=subprocess.PIPE, check=False).stdout)
    wait_until(lambda: not is_alive(pid), PATIENCE, "the node has ended")


def test_another_process_gets_other_ports():
    """Even while none of this process's ports is in use; all are below the ephemeral range."""
    own = {port for _ in range(BLOCK_SIZE) for port in free_ports(3)}
    own |= {free_base_port() + above for _ in range(50) for above in (0, 104, 204)}
    code = "from support.ports import *; print(*free_ports(9), free_base_port())"
    printed = subprocess.check_output([sys.executable, "-c", code], env=ENVIRONMENT)
    others = set(map(int, printed.split()))
    assert len(others) == 10
    assert own.isdisjoint(others)
    assert max(own | others) < 32768


def test_a_port_in_use_is_passed_over():
    """A round through the whole block never gives the port of a running node."""
    (used,) = free_ports(1)
    with socket.create_server((HOST, used)):
        assert used not in {free_ports(1)[0] for _ in range(BLOCK_SIZE)}


@pytest.mark.long
def test_a_run_that_is_killed_has_named_its_failures(tmp_path):
    """With their causes, although it never prints a summary."""
    text = "import os\ndef test_fails(): raise KeyError('why')\ndef test_dies(): os._exit(1)"
    printed = run_pytest(tmp_path, text)
    assert re.search(r"(?m)^failed: test_it.py::test_fails: .*KeyError: 'why'$", printed)
