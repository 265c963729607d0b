"""A client, and processes of ``quorate lock`` and ``quorate lead`` on the path ``/a``."""

import subprocess
from contextlib import ExitStack

import pytest

import quorate
from support.harness import PATIENCE, environment, quorate_command, wait_until
from support.lock_commands import sessions


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts) as client:
        yield client


@pytest.fixture
def start(server, client):
    """Starts ``quorate ARGUMENTS -- sh -c SCRIPT`` in a session of its own; or without a script."""

    def start(arguments, script=(), before=(), **options):
        tail = ("--", "sh", "-c", script) if isinstance(script, str) else script
        command = quorate_command(*arguments.split(), *tail)
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        environ = environment() | {"QUORATE_SERVERS": server.hosts, "PYTHONWARNINGS": "error"}
        options = {"start_new_session": True, "bufsize": 0, "env": environ} | pipes | options
        process = stack.enter_context(subprocess.Popen([*before, *command], **options))
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start
    for session in sessions(client):
        server.expire(session)
    wait_until(lambda: not sessions(client), PATIENCE, "the next test finds the lock free")
