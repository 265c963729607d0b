"""A pytest plugin: ``python -m quorate ...`` is forked from a process that has imported quorate.

Imports are most of the CPU time of a short-lived node or command. The plugin replaces
``subprocess.Popen`` in the process of the tests. A fork is a child of that process like any other,
with its own streams, environment, directory and session, and it is killed when that process ends.

These start with ``exec`` all the same:

* whatever a test with the mark ``execs`` starts: tests of starting, imports, memory, installation;
* other programs, and commands that are not in ``COMMANDS``;
* a command with other variables for Python's start than the run has, such as ``PYTHONPATH``;
* a command on a terminal, or with an option of ``Popen`` that ``_OPTIONS`` lacks.

Forks of one process share the seed of ``hash``, which would hide that replicas depend on the order
of a set. So nodes come from three processes in turn.
"""

import ctypes
import inspect
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from quorate.compiling.sources import VARIABLE
from support import ROOT

COMMANDS = frozenset({
    "serve", "worker", "machine", "status", "cluster", "groups", "access", "snapshot", "log",
    "import", "shell", "jobs", "actors",
})  # fmt: skip
"""``lock`` and ``lead`` read and write what ``exec`` gave them, and simulations change modules."""

_OPTIONS = frozenset({
    "args", "bufsize", "stdin", "stdout", "stderr", "cwd", "env", "start_new_session",
    "process_group", "text", "encoding", "errors", "universal_newlines",
})  # fmt: skip
_READ_AT_START = ("PYTHON", "LANG", "LC_", "LD_", "MALLOC_", "OPENSSL_")
_SOURCE = str(ROOT / "src")
_HASH_SEEDS = 3
_PR_SET_CHILD_SUBREAPER = 36
_PIPE_ENDS = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
_Popen = subprocess.Popen
_PARAMETERS = inspect.signature(_Popen).parameters


def _read_at_start(environ: Mapping[str, str]) -> dict[str, str]:
    chosen = {name: text for name, text in environ.items() if name.startswith(_READ_AT_START)}
    return {"PYTHONPATH": _SOURCE} | chosen


class _WarmProcess:
    """A run of ``warm_process.py``."""

    def __init__(self, kind: str, environ: Mapping[str, str]) -> None:
        self._requests, theirs = socket.socketpair()
        with theirs:
            self._process = _Popen(
                [sys.executable, "-P", Path(__file__).with_name("warm_process.py"), kind],
                env=environ,
                cwd=ROOT,
                stdin=theirs,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                process_group=0,  # out of the reach of Ctrl-C
            )

    def fork(self, name: str, streams: list[int], request: dict[str, Any]) -> int:
        """Return the pid of a new child of this process."""
        prctl = ctypes.CDLL(None).prctl
        line, theirs = socket.socketpair()
        with line:
            prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)  # briefly: other orphans belong to init
            try:
                with theirs:
                    socket.send_fds(self._requests, [name.encode()], [*streams, theirs.fileno()])
                is_forked = self._requests.recv(1)
            except ConnectionError:
                is_forked = False
            finally:
                prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
            assert is_forked, f"the warm process has ended:\n{self._process.stdout.read().decode()}"
            line.sendall(json.dumps(request).encode() + b"\n")
            pid = line.recv(100)
        assert pid, f"the fork could not become {request['command']}; its stderr says why"
        return int(pid)

    def close(self) -> None:
        with self._requests, self._process:
            self._process.kill()


class _Forker:
    """Decides what is forked, and starts each warm process at its first use."""

    def __init__(self) -> None:
        self.is_on = True
        self._pid, self._environ = os.getpid(), dict(os.environ) | {"PYTHONPATH": _SOURCE}
        self._lock, self._turns = threading.Lock(), itertools.cycle(range(_HASH_SEEDS))
        self._warm: dict[tuple[str, str, int], _WarmProcess] = {}

    def fork(self, options: Mapping[str, Any], streams: list[int]) -> int | None:
        """Return the pid of the command; None if it needs ``exec``."""
        if not (self.is_on and os.getpid() == self._pid and options.keys() <= _OPTIONS):
            return None
        words = options["args"]
        command = [*map(os.fsdecode, words)] if isinstance(words, list | tuple) else []
        *program, name = [word for word in command if word != "-P"][:4] or [""]
        if program != [sys.executable, "-m", "quorate"] or name not in COMMANDS:
            return None
        given = options.get("env", os.environ)
        environ = {os.fsdecode(key): os.fsdecode(text) for key, text in given.items()}
        if _read_at_start(environ) != _read_at_start(self._environ) or any(map(os.isatty, streams)):
            return None
        request = {
            "command": command,
            "environ": environ,
            "cwd": str(Path(options.get("cwd", "")).absolute()),
            "is_session": options.get("start_new_session", False),
            "ignored": [
                it for it in signal.valid_signals() if signal.getsignal(it) is signal.SIG_IGN
            ],
            "group": options.get("process_group", os.getpgrp()),
        }
        pure = environ.get(VARIABLE, "")
        with self._lock:
            key = ("node", pure, next(self._turns)) if name == "serve" else ("command", pure, 0)
            if key not in self._warm:
                self._warm[key] = _WarmProcess(key[0], self._environ | {VARIABLE: pure})
            try:
                return self._warm[key].fork(name, streams, request)
            except BaseException:  # its answer may still come, and would pass for the next one
                self._warm.pop(key).close()
                raise

    def close(self) -> None:
        while self._warm:
            self._warm.popitem()[1].close()


_FORKER = _Forker()


class Popen(_Popen):
    """A ``subprocess.Popen`` whose process is forked, if that makes no difference to it."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        given = dict(zip(_PARAMETERS, arguments, strict=False)) | options
        self._options = {
            name: value for name, value in given.items() if value is not _PARAMETERS[name].default
        }
        super().__init__(*arguments, **options)

    def _execute_child(self, *arguments: Any) -> None:
        named = inspect.signature(super()._execute_child).bind(*arguments).arguments
        theirs = [named[each] for each in ("p2cread", "c2pwrite", "errwrite")]
        streams = [number if end == -1 else end for number, end in enumerate(theirs)]
        if pid := _FORKER.fork(self._options, streams):
            self.pid, self._child_created = pid, True
            self._close_pipe_fds(**{each: named[each] for each in _PIPE_ENDS})
        else:
            super()._execute_child(*arguments)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "execs: its processes are not forked (support/forking.py)")
    if sys.platform == "linux":
        subprocess.Popen = Popen
        config.add_cleanup(_FORKER.close)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _FORKER.is_on = not item.get_closest_marker("execs")
