"""A pod's address, files and process: the command is PID 1, and sees its volumes at their paths."""

import contextlib
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from support.harness import SOURCE
from support.kubernetes.isolation import check_is_isolated

_NETWORK = "192.0.2"  # for documentation (RFC 5737); no route leaves the test's namespace
_NOT_SHARED = {"proc", "sys", "run", "data", "secrets", "backups"}


def _shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def _children(pid: int) -> list[int]:
    return [*map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]


class Machine:
    """The bridge, the names and the "image" that all pods share."""

    def __init__(self, directory: Path) -> None:
        check_is_isolated()
        self.directory = directory
        self.programs = directory / "bin"
        self.programs.mkdir(parents=True)
        program = self.programs / "quorate"
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m quorate "$@"\n')
        program.chmod(0o755)
        self._hosts = directory / "hosts"
        self._hosts.touch()
        self.publish({})
        (directory / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        self._numbers = iter(range(2, 255))
        here = shlex.quote(str(directory))
        _shell(f"""
            mount -t tmpfs tmpfs /run
            mount --bind {here}/hosts /etc/hosts
            mount --bind {here}/nsswitch.conf /etc/nsswitch.conf
            ip link add pods address 02:00:00:00:00:01 type bridge
            ip address add {_NETWORK}.1/24 dev pods
            ip link set pods up
        """)

    def publish(self, addresses: Mapping[str, str]) -> None:
        """Let exactly these names resolve. The file is mounted, so it is written in place."""
        lines = ["127.0.0.1 localhost", *(f"{ip} {names}" for names, ip in addresses.items())]
        with self._hosts.open("r+") as file:
            file.write("".join(line.ljust(127) + "\n" for line in lines).ljust(2048, "\n"))

    def new_network(self) -> tuple[str, str]:
        """A network namespace on the bridge: its name and its address, never used before."""
        number = next(self._numbers)
        name, address = f"pod{number}", f"{_NETWORK}.{number}"
        _shell(f"""
            ip netns add {name}
            ip link add {name} type veth peer name eth0 netns {name}
            ip link set {name} master pods up
            nsenter --net=/run/netns/{name} sh -ec '
                ip link set lo up; ip address add {address}/24 dev eth0; ip link set eth0 up'
        """)
        return name, address


class Sandbox:
    """Where one pod's container runs.

    Args:
        has_network: else it shares the machine's, on whose loopback the API server listens.
    """

    def __init__(self, machine: Machine, name: str, uid: str, *, has_network: bool) -> None:
        self.directory = machine.directory / f"{name}-{uid[:8]}"
        (self.directory / "root").mkdir(parents=True)
        self.log = self.directory / "log"
        self.log.touch()
        self.mounts: dict[str, Path] = {}
        self.environ = {
            "PATH": f"{machine.programs}:/usr/bin:/bin",
            "PYTHONPATH": str(SOURCE),
            "HOSTNAME": name,
        }
        network, self.address = machine.new_network() if has_network else ("", f"{_NETWORK}.1")
        self._enter = ["nsenter", f"--net=/run/netns/{network}"] if network else []
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, command: Sequence[str]) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self._wrap(command), stdout=log, stderr=log)

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """As ``kubectl exec``: with the container's network, files and variables."""
        return subprocess.run(self._wrap(command), capture_output=True, text=True, check=False)

    def signal(self, number: int) -> None:
        """Send a signal to the container's PID 1, if it runs."""
        if self.process is not None and self.process.poll() is None:
            with contextlib.suppress(OSError):
                for child in _children(self.process.pid):
                    os.kill(child, number)

    def children(self, argument: str) -> list[int]:
        """The processes that the container's PID 1 has started with this argument."""
        assert self.process is not None
        [first] = _children(self.process.pid)
        lines = {pid: Path(f"/proc/{pid}/cmdline").read_text() for pid in _children(first)}
        return [pid for pid, line in lines.items() if argument in line.split("\0")]

    def _wrap(self, command: Sequence[str]) -> list[str]:
        root = self.directory / "root"
        lines = [["mount", "-t", "tmpfs", "tmpfs", root], ["mkdir", root / "proc"]]
        lines.append(["mount", "-t", "proc", "proc", root / "proc"])
        mounts = {}
        for entry in Path("/").iterdir():
            if entry.is_symlink():
                lines.append(["ln", "-s", entry.readlink(), root / entry.name])
            elif entry.is_dir() and entry.name not in _NOT_SHARED:
                mounts[root / entry.name] = entry
        for path, source in self.mounts.items():
            mounts[root / path.replace("/var/run/", "/run/", 1)[1:]] = source  # a symbolic link
        lines.append(["mkdir", "-p", *mounts])
        lines += [["mount", "--rbind", source, target] for target, source in mounts.items()]
        variables = [f"{name}={value}" for name, value in self.environ.items()]
        lines.append(["exec", "chroot", root, "env", "-i", *variables, *command])
        script = "\n".join(shlex.join(map(str, line)) for line in lines)
        return [*self._enter, "unshare", "--mount", "--pid", "--kill-child", "sh", "-ec", script]
