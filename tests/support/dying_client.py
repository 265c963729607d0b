"""A client of real groups that is killed in the middle of a commit."""

import signal
import subprocess
import sys

from support.harness import PATIENCE, environment

TRANSFER = """
import os, signal, sys
import quorate
from quorate.client.core.groups import commit, messages

def die(*_, **__):
    for pid in [*sys.argv[2:], os.getpid()]:
        os.kill(int(pid), signal.SIGKILL)

setattr(messages, sys.argv[1], die)
commit.Committer._home = lambda *_: 1
with quorate.connect_sync() as client, client.transaction() as change:
    change.set("/a", b"new")
    change.set("/b", b"new")
"""


def place_accounts(client):
    client.create("/a", b"old")
    client.create("/b", b"old")
    client.place("/b", group=2)


def die_before(request, servers, *nodes, **variables):
    """Run a transaction with home 1 in a client that dies, with these nodes, before a request."""
    environ = environment() | {"QUORATE_SERVERS": servers, **variables}
    command = [sys.executable, "-c", TRANSFER, request, *(str(n.process.pid) for n in nodes)]
    ended = subprocess.run(command, env=environ, timeout=PATIENCE, check=False)
    assert ended.returncode == -signal.SIGKILL
