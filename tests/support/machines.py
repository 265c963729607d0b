"""Real ``quorate machine`` processes, each on a loopback host of its own with the same ports."""

import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Self

from quorate.cli.common.ask import read_page, request
from quorate.cluster.addresses import Address
from support.harness import PATIENCE, environment, quorate_command, wait_missed, wait_until
from support.ports import free_ports
from support.signals import send_signal

STEADY = ("--election-timeout", "2s", "--tick", "4s")


class Machines:
    """Machines m1 to mN, the founders; leaving the block kills them."""

    def __init__(
        self,
        directory: Path,
        count: int,
        groups: int,
        *flags: str,
        timing: tuple[str, ...] = STEADY,
    ) -> None:
        self.directory, self.port = directory, free_ports(300)[0]
        self.hosts = {f"m{number}": f"127.0.0.{number}" for number in range(1, count + 1)}
        self.servers = ",".join(f"{host}:{self.port}" for host in self.hosts.values())
        self.secret = directory / "secret"
        self.secret.touch(0o600)
        self.secret.write_text(secrets.token_hex(32))
        founders = ",".join(f"{name}={host}:{self.port}" for name, host in self.hosts.items())
        self.flags = ["--groups", str(groups), *flags, "--", *timing]
        self._places = {name: ["--cluster", founders] for name in self.hosts}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.environ = environment()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.running)

    def arguments(self, name: str, *more: str) -> list[str]:
        own = ("--name", name, "--data", str(self.directory / name), *self._places[name])
        return ["machine", *own, "--secret-file", str(self.secret), *more, *self.flags]

    def join(self, name: str) -> None:
        """Start one more machine, which is no founder."""
        host = self.hosts[name] = f"127.0.0.{len(self.hosts) + 1}"
        self._places[name] = ["--address", f"{host}:{self.port}", "--join", self.servers]
        self.servers += f",{host}:{self.port}"
        self.start(name)

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def start(self, *names: str) -> None:
        for name in names or self.hosts:
            with (self.directory / f"{name}.log").open("ab") as log:
                self.running[name] = subprocess.Popen(
                    quorate_command(*self.arguments(name, "--stop-with-stdin")),
                    env=self.environ,
                    stdin=subprocess.PIPE,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                )

    def kill(self, *names: str) -> None:
        """End machines and their nodes at once, like a power loss; wait like ``Node.kill``."""
        for name in names:
            with suppress(ProcessLookupError):
                send_signal(-self.running[name].pid, signal.SIGKILL)
        for name in names:
            self.running.pop(name).communicate()
        lost = "|".join(f"{self.hosts[name]}:.*" for name in names)
        folders = [folder for name in self.running for folder in self.replicas_on_disk(name)]
        for group in {int(folder.split("-")[1]) for folder in folders}:
            wait_missed(partial(self._statuses_of, group), lost)

    def _statuses_of(self, group: int) -> Iterator[dict[str, Any]]:
        for name in self.running:
            with suppress(OSError):
                admin = Address(self.hosts[name], self.port + 199 + group)
                yield read_page(request(admin, "GET", "/status", 5.0)[1])

    def wipe(self, name: str) -> None:
        self.kill(name)
        shutil.rmtree(self.directory / name)

    def replicas_on_disk(self, name: str) -> list[str]:
        return sorted(each.name for each in (self.directory / name).glob("group-*"))

    def page(self, name: str, path: str) -> bytes:
        with suppress(OSError):
            return request(Address(self.hosts[name], self.port + 299), "GET", path, 5.0)[1]
        return b""

    def status(self, name: str = "") -> dict[str, Any]:
        """That of this machine, or of any that reaches the root; empty if there is none."""
        pages = (
            read_page(self.page(each, "/status")) for each in ([name] if name else self.running)
        )
        return next((page for page in pages if name or page.get("is_current")), {})

    def wait_whole(self, seconds: float = 2 * PATIENCE) -> dict[str, Any]:
        """Wait until the running machines are ready, and hold all replicas of all groups."""

        def whole() -> dict[str, Any] | None:
            pages = [self.status(name) for name in self.running]
            if any(page.get("why_not_ready", "no answer") for page in pages):
                return None
            ids = {page["id"] for page in pages}
            is_whole = all(
                group["up"] == group["wanted"]
                and not group["is_changing"]
                and {each["machine_id"] for each in group["replicas"]} <= ids
                for group in pages[0]["groups"]
            )
            return pages[0] if is_whole else None

        found: dict[str, Any] = wait_until(whole, seconds, "every group to be whole")
        return found
