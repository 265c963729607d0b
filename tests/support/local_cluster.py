"""A local cluster started as README.md says (``quorate up``), but on free ports.

kazoo's ``start`` is the readiness check: it returns when a node serves, or times out.
"""

import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

from kazoo.client import KazooClient

from quorate.compiling.sources import VARIABLE
from quorate.testing import QuorateServer
from support.harness import environment, quorate_command
from support.ports import free_base_port

START_SECONDS_MAX = 60
STOP_SECONDS_MAX = 60
README_PORTS = re.compile(r":(2[123]8[1-4])\b")  # clients', nodes' and admin ports of four nodes


def on_ports(text: str, base_port: int) -> str:
    """``text`` with the ports of README.md replaced by those of this cluster."""
    return README_PORTS.sub(lambda port: f":{base_port + int(port[1]) - 2181}", text)


@contextmanager
def local_cluster(directory: Path, *flags: str) -> Iterator[int]:
    """Run ``quorate up`` until the block ends; gives the base port. It must stop cleanly."""
    groups = int(flags[flags.index("--groups") + 1]) if "--groups" in flags else 1
    base_port = free_base_port(groups)
    log = directory / "up.log"
    command = quorate_command("up", "--dir", str(directory / "data"), "--base-port", str(base_port))
    with log.open("wb") as out:
        up = subprocess.Popen(
            [*command, *flags],
            cwd=directory,
            env=environment(),
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        _wait_until_it_serves(base_port, log)
        yield base_port
        os.kill(up.pid, signal.SIGINT)  # Ctrl-C
        assert up.wait(STOP_SECONDS_MAX) in (0, 130), log.read_text(errors="replace")[-3000:]
    finally:
        with suppress(ProcessLookupError):
            os.killpg(up.pid, signal.SIGKILL)
        up.wait()


@contextmanager
def logged_server(directory: Path, **settings: object) -> Iterator[QuorateServer]:
    """A ``QuorateServer`` whose log is in ``directory``, while it runs and afterwards."""
    compiled = patch.dict(os.environ, {VARIABLE: ""})  # like the nodes of the harness
    with compiled, patch.object(tempfile, "tempdir", str(directory)):
        server = QuorateServer(**settings)
    with server:
        try:
            yield server
        finally:
            (directory / "log").write_text(server.log)


def _wait_until_it_serves(base_port: int, log: Path) -> None:
    client = KazooClient(on_ports("127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183", base_port))
    try:
        client.start(timeout=START_SECONDS_MAX)
    except client.handler.timeout_exception:
        output = log.read_text(errors="replace")[-3000:]
        raise AssertionError(
            f"no node serves after {START_SECONDS_MAX} s; `quorate up` said:\n{output}"
        ) from None
    finally:
        client.stop()
        client.close()
