"""Hosts in network namespaces, each with a disk of its own, and the services that run on them."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from support.signals import send_signal

NETWORK = "192.0.2"  # for documentation (RFC 5737); no route leaves the rehearsal's namespace
DISK = "512m"
UNSHARE = ("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child")
_NOBODY = "02:00:00:00:00:ff"


def why_impossible() -> str:
    """Why this machine cannot make the namespaces, or ""."""
    if not all(map(shutil.which, ("unshare", "nsenter", "setpriv", "ip", "mount"))):
        return "programs for namespaces are missing: apt install util-linux iproute2 mount"
    trial = [*UNSHARE, "ip", "link", "add", "type", "veth"]
    done = subprocess.run(trial, capture_output=True, text=True, check=False)
    return f"no network namespaces here: {done.stderr.strip()}" if done.returncode else ""


def _shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def make_network() -> None:
    """Make the bridge, from which the operator works. All processes end with this one."""
    if os.getpid() != 1:
        sys.exit("the network is made only in namespaces of its own")
    _shell(f"""
        mount -t tmpfs tmpfs /run
        ip link set lo up
        ip link add site address 02:00:00:00:00:01 type bridge
        ip address add {NETWORK}.1/24 dev site
        ip link set site up
    """)


class Host:
    """An address and a disk. The disk is in memory, since only that needs no privileges."""

    def __init__(self, name: str, number: int, directory: Path) -> None:
        self.name, self.number, self.address = name, number, f"{NETWORK}.{number}"
        self.home = directory / name
        self.disk = self.home / "disk"
        self.disk.mkdir(parents=True)
        _shell(f"""
            mount -t tmpfs -o size={DISK} tmpfs '{self.disk}'
            ip netns add {name}
            ip link add {name} type veth peer eth0 netns {name}
            ip link set {name} master site up
            ip -n {name} link set eth0 address 02:00:00:00:00:{number:02x} up
            ip -n {name} address add {self.address}/24 dev eth0
            ip -n {name} link set lo up
        """)

    def plug(self, *, is_in: bool) -> None:
        """Unplugged, the host sends not even a reset."""
        _shell(f"ip link set {self.name} {'master site' if is_in else 'nomaster'}")

    def scrap(self) -> None:
        _shell(f"ip link delete {self.name}; ip netns delete {self.name}; umount '{self.disk}'")

    @contextmanager
    def full(self, free_bytes: int) -> Iterator[Callable[[], None]]:
        """Yields what another program does to take all but so much of the disk."""
        filler = self.disk / "filler"

        def fill() -> None:
            if (size := shutil.disk_usage(self.disk).free - free_bytes) > 0:
                os.posix_fallocate(file.fileno(), filler.stat().st_size, size)

        with filler.open("wb") as file:
            yield fill
        filler.unlink()


@contextmanager
def dropped(links: Iterable[tuple[Host, Host]]) -> Iterator[None]:
    """Packets from the first host of each pair to the second vanish."""
    neighbours = [f"ip -n {one.name} neighbour %s {other.address} dev eth0" for one, other in links]
    _shell("\n".join(f"{line % 'replace'} lladdr {_NOBODY} nud permanent" for line in neighbours))
    yield
    _shell("\n".join(line % "delete" for line in neighbours))


class Service:
    """A program that a service manager would run on a host."""

    def __init__(self, name: str, host: Host) -> None:
        self.name, self.host = name, host
        self.log = host.home / f"{name}.log"
        self.process: subprocess.Popen[bytes] | None = None

    def __str__(self) -> str:
        return f"{self.name} on {self.host.name}"

    def start(self, command: Sequence[object], environ: Mapping[str, str], cwd: Path) -> None:
        assert self.process is None, self
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{self.host.name}", *map(str, command)],
                env=environ,
                cwd=cwd,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def send(self, number: signal.Signals) -> None:
        """As systemd does it, SIGTERM and SIGHUP go to the main process only."""
        with suppress(ProcessLookupError):
            is_for_all = number not in (signal.SIGTERM, signal.SIGHUP)
            send_signal(-self.process.pid if is_for_all else self.process.pid, number)

    def wait(self, seconds: float) -> int:
        """Its exit code."""
        code, self.process = self.process.wait(seconds), None
        return code
