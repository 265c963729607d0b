"""Observes processes of ``quorate lock`` and ``quorate lead``."""

import select
from contextlib import suppress

import quorate
from support.harness import PATIENCE

HOLD = "echo held; read line"
"""A script that runs until it gets a line."""


def sessions(client):
    """Those of the contenders for ``/a``."""
    with suppress(quorate.NoNode):
        stats = [client.exists(f"/a/{name}") for name in client.children("/a")]
        return [stat.ephemeral_owner for stat in stats if stat is not None and stat.ephemeral_owner]
    return []


def line(process, name="stdout"):
    """The next line of its output."""
    stream = getattr(process, name)
    assert select.select([stream], [], [], PATIENCE)[0], "no output"
    return stream.readline().decode().strip()


def finish(process, text=b""):
    """The return code, and the rest of its output and errors."""
    out, err = process.communicate(text, timeout=PATIENCE)
    return process.returncode, out.decode(), err.decode()
