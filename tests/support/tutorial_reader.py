"""Follows a page of the tutorial as its reader does, block by block, in two terminals.

| block | what the reader does |
|---|---|
| ``python``, ``toml`` | saves it under the name in its first line |
| ``diff`` | makes that edit in the one file that it fits |
| ``sh`` | types it: ``quorate up`` in the first terminal, after Ctrl-C; all else in the second |
| ``text`` | waits until the terminal shows it. A line ``...`` stands for any lines |

A number of four digits stands for a process id if it begins with 4, or for a count if with 1. Equal
ones on the page must be equal in the run, and different ones different. In a command, ``PID2`` is
the real id of node 2, which the pages show as 4102, and a count after ``--until`` is the real one.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from support.harness import PATIENCE, environment, wait_until
from support.local_cluster import on_ports
from support.ports import free_base_port

STAND_IN = re.compile(r"(?<![\d:])\b([14]\d{3})\b")
ONLY_LOOKS = ("tail ", "quorate status", "quorate jobs", "quorate shell get")
"""Commands that a reader repeats until they show what the page does."""
JOB_NOTICE = re.compile(r"^bash: line \d+: +\d+ (Killed|Terminated).*\n", re.MULTILINE)
SPEED_ADVICE = re.compile(r"^  .*; to save CPU, .*\n", re.MULTILINE)
"""The pages show a compiled installation, and a checkout may not be one."""
PROGRAMS = {"python": "", "quorate": "-m quorate", "pytest": "-m pytest"}


def match(shown: str, seen: str, numbers: dict[str, str]) -> dict[str, str] | None:
    """``numbers`` and the stand-ins of ``shown``, if ``seen`` is that output; else None."""
    lines = lambda text: [" ".join(line.split()) + "\n" for line in text.strip().splitlines()]
    pattern = "".join(
        r"(?:.*\n)*" if line == "...\n" else STAND_IN.sub(r"(\\d+)", re.escape(line))
        for line in lines(shown)
    )
    found = re.fullmatch(pattern, "".join(lines(seen)))
    if found is None:
        return None
    pairs = {*numbers.items(), *zip(STAND_IN.findall(shown), found.groups(), strict=True)}
    one_to_one = len(pairs) == len(dict(pairs)) == len({(name[0], real) for name, real in pairs})
    return dict(pairs) if one_to_one else None


class Reader:
    """Works in ``folder``. ``varying`` has patterns for what differs between runs."""

    def __init__(self, folder: Path, varying: Sequence[str]) -> None:
        self._folder, self._varying = folder, varying
        self._base_port = free_base_port()
        self._numbers: dict[str, str] = {}
        self._first, self._second = folder / "terminal-1", folder / "terminal-2"
        self._cluster = ExitStack()
        self._command, self._read = "", 0

    def follow(self, blocks: Sequence[tuple[str, str]]) -> None:
        """Go through pairs of language and code."""
        with self._cluster, self._terminal(self._second, "bash") as self._shell:
            steps = {"python": self.save, "diff": self._edit, "sh": self._type, "text": self._see}
            for language, code in blocks:
                step = self.save if language == "toml" else steps[language]
                step(on_ports(code, self._base_port))

    def save(self, code: str) -> None:
        """Write a block to the file that its first line names."""
        (self._folder / code.split()[1]).write_text(code)

    def _edit(self, diff: str) -> None:
        old, new = (
            "".join(line[1:] for line in diff.splitlines(keepends=True) if line[0] != other)
            for other in "+-"
        )
        (file,) = [file for file in self._folder.glob("*.py") if old in file.read_text()]
        file.write_text(file.read_text().replace(old, new))

    def _type(self, command: str) -> None:
        self._command = command
        if command.startswith("quorate up"):
            self._cluster.close()
            words = [*command.split(), "--base-port", str(self._base_port)]
            up = self._cluster.enter_context(self._terminal(self._first, *words))
            self._cluster.callback(up.wait, PATIENCE)
            self._cluster.callback(up.send_signal, signal.SIGINT)
            wait_until(lambda: "ready:" in self._first.read_text(), PATIENCE, "the cluster serves")
            return
        self._read = len(self._second.read_text())
        status = self._folder / "status"
        status.write_text("")
        typed = re.sub(r"PID(\d)", lambda node: self._numbers[f"410{node[1]}"], command)
        typed = re.sub(r"(?<=--until )1\d{3}", lambda index: self._numbers[index[0]], typed)
        self._shell.stdin.write(f"{{ {typed} }} </dev/null; echo $? >|status\n".encode())
        self._shell.stdin.flush()
        code = wait_until(status.read_text, PATIENCE, f"{command} ends")
        may_fail = command.startswith(("pytest", *ONLY_LOOKS))  # their output is compared
        assert code == "0\n" or may_fail, f"{command}{self._second.read_text()}"

    def _see(self, shown: str) -> None:
        shown = self._steady(shown)
        if self._command.startswith("quorate up"):  # the nodes report in any order
            seen = self._steady(self._first.read_text()).splitlines()
            for line in shown.splitlines():
                assert any(self._is_shown(line, each) for each in seen), (line, seen)
            return

        def is_there() -> bool:
            if self._is_shown(shown, self._news()):
                return True
            if self._command.startswith(ONLY_LOOKS):
                self._type(self._command)
            return False

        try:
            wait_until(is_there, PATIENCE, "the output")
        except TimeoutError:
            raise AssertionError(f"{self._command}gave\n{self._news()}\nnot\n{shown}") from None

    def _news(self) -> str:
        text = self._second.read_text()[self._read :]
        return self._steady(SPEED_ADVICE.sub("", JOB_NOTICE.sub("", text)))

    def _steady(self, text: str) -> str:
        for pattern in self._varying:
            text = re.sub(pattern, "~", text)
        return text

    def _is_shown(self, shown: str, seen: str) -> bool:
        numbers = match(shown, seen, self._numbers)
        self._numbers = numbers or self._numbers
        return numbers is not None

    @contextmanager
    def _terminal(self, screen: Path, *command: str) -> Iterator[subprocess.Popen[bytes]]:
        """Run a program with the output in ``screen``; in the end, kill all that it started."""
        with screen.open("wb") as out:
            process = subprocess.Popen(
                command,
                cwd=self._folder,
                env=self._environment(),
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )
        with process:
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def _environment(self) -> dict[str, str]:
        """An activated virtual environment, and this cluster's ports in place of the defaults."""
        programs = self._folder / "bin"
        if not programs.exists():
            programs.mkdir()
            for name, flags in PROGRAMS.items():
                script = f'#!/bin/sh\nexec {shlex.quote(sys.executable)} {flags} "$@"\n'
                (programs / name).write_text(script)
                (programs / name).chmod(0o755)
        nodes = lambda first: ",".join(f"127.0.0.1:{first + k}" for k in range(3))
        return environment() | {
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
            "QUORATE_SERVERS": nodes(self._base_port),
            "QUORATE_ADMIN": nodes(self._base_port + 200),
        }
