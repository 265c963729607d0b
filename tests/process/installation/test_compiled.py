"""Compiled modules do what their sources do, and run only while they fit them."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import quorate
from quorate.compiling.sources import VARIABLE
from support import ROOT
from support.harness import SOURCE, Cluster, wait_until

WHERE = "from quorate.consensus import entry; print(entry.__file__)"


def run(*command: str, pure: str, source: Path = SOURCE) -> str:
    """What this interpreter prints, with or without the sources."""
    environment = os.environ | {VARIABLE: pure, "PYTHONPATH": str(source)}
    done = subprocess.run(
        [sys.executable, *command],
        capture_output=True,
        text=True,
        env=environment,
        cwd=ROOT,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


@pytest.fixture(autouse=True, scope="module")
def compiled() -> None:
    if run("-c", WHERE, pure="").strip().endswith(".py"):
        pytest.skip("nothing is compiled, or sources have changed since: make compiled")


@pytest.mark.process
def test_who_wants_the_sources_gets_them() -> None:
    """``QUORATE_PURE`` is stronger than compiled modules that fit."""
    assert run("-c", WHERE, pure="1").strip() == str(SOURCE / "quorate/consensus/entry.py")


@pytest.mark.process
def test_an_edited_source_is_what_runs(tmp_path: Path) -> None:
    """A checkout with compiled modules, in which one source is edited."""
    (tmp_path / "build").symlink_to(ROOT / "build")
    subprocess.run(["cp", "-a", ROOT / "src", ROOT / "hatch_build.py", tmp_path], check=True)
    copy = tmp_path / "src"
    assert not run("-c", WHERE, pure="", source=copy).strip().endswith(".py")
    with (copy / "quorate/tree/tree.py").open("a") as source:
        source.write("# edited\n")
    assert run("-c", WHERE, pure="", source=copy).strip().endswith("entry.py")


@pytest.mark.process
@pytest.mark.parametrize("workload", ["cells", "tree", "locks"])
@pytest.mark.parametrize("first", range(6))
def test_the_same_seeds_have_the_same_runs(workload: str, first: int) -> None:
    """The digest covers every event of every run: elections, crashes, snapshots, answers."""
    command = ("-m", "quorate", "simulate", "run", "--workload", workload)
    command += ("--first-seed", str(first), "--seeds", "1")
    digests = {re.findall(r"digest (\w+)", run(*command, pure=pure))[-1] for pure in ("", "1")}
    assert len(digests) == 1


ZNODES_LEFT = """
import gc
from quorate.lab.campaigns.trial import attempt_seed
from quorate.lab.simulation.faults.plan import ScenarioOptions
for seed in range(4):
    attempt_seed(seed, ScenarioOptions(workload="tree"))
gc.collect()
print(sum(type(each).__name__ == "Znode" for each in gc.get_objects()))
"""


@pytest.mark.process
def test_servers_that_have_ended_are_freed() -> None:
    """An attribute that a compiled subclass annotates again keeps its cycle for ever."""
    assert run("-c", ZNODES_LEFT, pure="") == run("-c", ZNODES_LEFT, pure="1")


@pytest.mark.process
def test_the_traces_of_the_papers_are_the_same() -> None:
    """Each message, effect and byte that they record."""
    stored = ("tests/released/test_samples.py", "tests/released/test_data.py")
    chosen = ("-m", "not process", "-k", "not without_its_rule")  # compiled code has no mutants
    run("-m", "pytest", "-q", *chosen, "tests/consensus/traces", *stored, pure="")


@pytest.mark.process
def test_the_client_takes_the_same_arguments_and_replies() -> None:
    """Compiled code checks types at run time; programs and services must not notice that."""
    files = ("client/test_arguments.py", "client/test_session.py", "property/test_client_fuzz.py")
    run("-m", "pytest", "-q", *(f"tests/unit/{name}" for name in files), pure="")


@pytest.mark.process
def test_mutants_are_made_of_sources() -> None:
    """A rule cannot be taken out of compiled code, so the command begins again without it."""
    only = ("--only", "votes-for-everybody", "--seeds", "50", "--json")
    assert '"good": true' in run("-m", "quorate", "simulate", "mutants", *only, pure="")


@pytest.mark.process
def test_a_profile_shows_functions(tmp_path: Path) -> None:
    """Compiled ones are in no stack, so a node that is profiled runs its sources."""
    profile = tmp_path / "profile.txt"
    with Cluster(tmp_path, 1, ["--profile", str(profile)]) as cluster:
        cluster.start()
        (node,) = cluster.nodes.values()
        with quorate.connect_sync(node.server) as client:
            client.create("/busy")
            for _ in range(20):  # large transactions: sampling can miss short writes altogether
                with client.transaction() as transaction:
                    for _ in range(5_000):
                        transaction.set("/busy", b"x")
        assert node.terminate() == 0
    assert "apply_frames" in profile.read_text()


@pytest.mark.process
def test_an_installed_package_finds_what_was_compiled_beside_it(tmp_path: Path) -> None:
    """Until ``--remove``; and a program can still inherit from ``StateMachine``."""
    site = tmp_path / "site-packages"
    subprocess.run(["cp", "-a", ROOT / "src", site], check=True)
    shutil.copytree(ROOT / "build/compiled", site / "quorate.build/compiled")
    assert "up to date" in run("-m", "quorate", "compile", "--check", pure="", source=site)
    machine = (
        "from quorate.replication.state_machine import StateMachine as S\nclass M(S): ...\nM()"
    )
    assert run("-c", f"{machine}\n{WHERE}", pure="", source=site).strip().endswith(".so")
    run("-m", "quorate", "compile", "--remove", pure="", source=site)
    assert "not compiled" in run("-m", "quorate", "--version", pure="", source=site)


@pytest.mark.process
@pytest.mark.execs
def test_a_node_says_how_to_be_faster(tmp_path: Path) -> None:
    """Of two nodes, only the one that was installed as sources is told to compile."""
    shutil.copytree(SOURCE, tmp_path / "site")
    with Cluster(tmp_path, 2) as cluster:
        installed, compiled = cluster.nodes.values()
        installed.environ = {"PYTHONPATH": str(tmp_path / "site")}
        cluster.start()
        wait_until(lambda: "`quorate compile`" in installed.log, 20, "the advice is logged")
        assert "`quorate compile`" not in compiled.log
        shown = run("-m", "quorate", "status", "--servers", cluster.servers, pure="")
        (line,) = (line for line in shown.splitlines() if "not compiled" in line)
        assert line.startswith(f"  {installed.server}: ")
