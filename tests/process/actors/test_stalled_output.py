"""A worker serves on while nobody reads its output."""

import subprocess
import sys
from dataclasses import dataclass

import pytest

import quorate
from support.harness import PATIENCE, environment, quorate_command

pytestmark = pytest.mark.process

SOURCE = """
import asyncio, dataclasses, logging, signal, sys, quorate

@dataclasses.dataclass
class Crier:
    async def cry(self) -> None:
        if __name__ != "__main__":
            print("x" * 1_000_000)
        raise OSError("x" * 10_000)

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, (end := asyncio.Event()).set)
    async with quorate.connect(sys.argv[1]) as client, quorate.worker(client, [Crier]):
        await end.wait()

if __name__ == "__main__":
    asyncio.run(main())
else:
    logging.basicConfig()
"""


@dataclass
class Crier:
    async def cry(self) -> None: ...


@pytest.mark.parametrize("case", ["command", "reader returns", "embedded"])
def test_full_pipes_stop_neither_calls_nor_the_exit(hosts, tmp_path, case):
    """A reader that returns is told how many lines it has missed."""
    (file := tmp_path / "crier.py").write_text(SOURCE, encoding="utf-8")
    command = quorate_command("worker", f"{file}:Crier", "--servers", hosts)
    command = [sys.executable, file, hosts] if case == "embedded" else command
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=environment(), **pipes) as worker:
        try:
            with quorate.connect_sync(hosts) as client:
                for _ in range(20):
                    with pytest.raises(OSError, match="xxx"):
                        client.actor("a", Crier).cry()
            if case == "reader returns":
                assert any(b"lines were dropped" in line for line in worker.stdout)
            worker.terminate()
            assert worker.wait(PATIENCE) == 0
            assert b"Crier('a').cry has raised" in worker.stderr.read()
        finally:
            worker.kill()
