"""Whole programs, written with nothing but the pages of a release, work with this one.

They are never edited. Each checks its own results, and exits with 0 if all are right.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.harness import Cluster, environment, quorate_command
from support.ports import free_ports

PROGRAMS = sorted(path for path in Path(__file__).parent.glob("*/programs/*") if path.is_file())
SECONDS_MAX = 120


def run(program: Path, directory: Path, *arguments: str, **environ: str) -> None:
    """Run a copy of it, as its users would: with ``quorate`` among the commands."""
    shutil.copytree(program.parent, directory, dirs_exist_ok=True)
    command = directory / "bin" / "quorate"
    command.parent.mkdir()
    command.write_text(f'#!/bin/sh\nexec {shlex.join(quorate_command())} "$@"\n')
    command.chmod(0o755)
    path = f"{command.parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        arguments,
        cwd=directory,
        env=environment() | {"PATH": path} | environ,
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-5000:]


def named(suffix: str, *, is_test: bool = False) -> pytest.MarkDecorator:
    """The programs of all releases that end so."""
    chosen = [
        path
        for path in PROGRAMS
        if path.suffix == suffix and path.name.startswith("test_") == is_test
    ]
    assert chosen
    return pytest.mark.parametrize("program", chosen, ids=lambda path: path.name)


@pytest.mark.process
@named(".py")
def test_clients_work_with_a_cluster(program: Path, cluster: Cluster, tmp_path: Path) -> None:
    """A program with a client, asyncio or not, gets from real nodes what its pages promised."""
    servers = {"QUORATE_SERVERS": cluster.servers}
    run(program, tmp_path, sys.executable, program.name, cluster.servers, **servers)


@named(".py", is_test=True)
def test_machines_of_users_are_tested_by_the_plugin(program: Path, tmp_path: Path) -> None:
    """A user's own state machine passes, its bug is found, and its old scenario is replayed."""
    run(program, tmp_path, sys.executable, "-m", "pytest", "-q", program.name)


@pytest.mark.process
@named(".sh")
def test_operators_scripts_run(program: Path, tmp_path: Path) -> None:
    """Commands, their options, output and exit codes, through a whole life of a cluster."""
    base = str(free_ports(30)[0])
    run(program, tmp_path, "sh", program.name, str(tmp_path), BASE=base)
