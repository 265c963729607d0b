"""Whole programs, written with nothing but the pages of the last release, work with this one.

They are never edited. Each checks its own results, and exits with 0 if all are right.

    NAME.py         a client; gets the addresses of a running cluster
    test_NAME.py    a user's tests, for pytest
    NAME.sh         starts its own nodes, on the 30 ports from ``BASE`` on
    NAME/main.py    likewise, with its modules beside it
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from support.harness import Cluster, SteadyCluster, environment, quorate_command
from support.ports import free_ports
from support.releases import LAST

PROGRAMS = Path(__file__).parent / LAST / "programs"
SECONDS_MAX = 240
UPGRADE_STEPS = {"nightly.sh": ("rm -r /locks/job", "rm -r --force /locks/job")}
"""The edits that the changelog asks for, by program."""
pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with SteadyCluster(tmp_path_factory.mktemp("cluster"), 3) as running:
        running.start()
        yield running


def run(program: Path, directory: Path, *arguments: str, **environ: str) -> None:
    """Run a copy of it, as its users would: with ``quorate`` among the commands."""
    shutil.copytree(program.parent, directory, dirs_exist_ok=True)
    if step := UPGRADE_STEPS.get(program.name):
        (directory / program.name).write_text(program.read_text().replace(*step))
    command = directory / "bin" / "quorate"
    command.parent.mkdir()
    command.write_text(f'#!/bin/sh\nexec {shlex.join(quorate_command())} "$@"\n')
    command.chmod(0o755)
    path = f"{command.parent}{os.pathsep}{os.environ['PATH']}"
    # A file, because nodes that a failed program leaves behind would keep a pipe open.
    output = directory / "output"
    with output.open("wb") as file:
        process = subprocess.Popen(
            arguments,
            cwd=directory,
            env=environment() | {"PATH": path} | environ,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
    try:
        with suppress(subprocess.TimeoutExpired):
            process.wait(SECONDS_MAX)
        code = process.returncode
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # the program, and the nodes that it started
        process.wait()
    assert code == 0, output.read_text(errors="replace")[-10_000:]


def named(pattern: str, *, is_test: bool = False) -> pytest.MarkDecorator:
    """The programs with such a name."""
    found = sorted(PROGRAMS.glob(pattern))
    chosen = [path for path in found if path.name.startswith("test_") == is_test]
    assert chosen
    names = [path.relative_to(PROGRAMS).as_posix() for path in chosen]
    return pytest.mark.parametrize("program", chosen, ids=names)


def base_port() -> str:
    return str(free_ports(30)[0])


@named("*.py")
def test_clients_work_with_a_cluster(program: Path, cluster: Cluster, tmp_path: Path) -> None:
    """A program with a client, asyncio or not, gets from real nodes what its pages promised."""
    servers = {"QUORATE_SERVERS": cluster.servers}
    run(program, tmp_path, sys.executable, program.name, cluster.servers, **servers)


@named("*.py", is_test=True)
def test_tests_of_users_pass_with_the_plugin(program: Path, tmp_path: Path) -> None:
    """The fixtures pass a user's right code, and find the bugs in the wrong one."""
    run(program, tmp_path, sys.executable, "-m", "pytest", "-q", program.name)


@named("*.sh")
def test_operators_scripts_run(program: Path, tmp_path: Path) -> None:
    """Commands have the options, output and exit codes that scripts rely on."""
    run(program, tmp_path, "sh", program.name, str(tmp_path), BASE=base_port())


@named("*/main.py")
def test_programs_with_their_own_nodes_run(program: Path, tmp_path: Path) -> None:
    """Hosted objects, embedded members, groups and beat do what their pages promised."""
    run(program, tmp_path, sys.executable, program.name, BASE=base_port())
