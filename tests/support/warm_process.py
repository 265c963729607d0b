"""A program that imports quorate once, and then forks a ``quorate`` command for each request.

``forking.py`` starts it, with a socket as its standard input, and it ends when that is closed. It
forks twice, so that the asking process adopts the command. It imports nothing of the tests.
"""

import ctypes
import gc
import importlib
import json
import os
import pkgutil
import runpy
import signal
import socket
import sys
import time
from contextlib import suppress

_PACKAGES = {
    "node": ("quorate.node", "quorate.cluster"),
    "command": ("quorate.client", "quorate.cluster"),
}
_PR_SET_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None)


def _import_packages(kind: str) -> None:
    for name in _PACKAGES[kind]:
        for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
            importlib.import_module(module.name)
    with suppress(ImportError):
        importlib.import_module("uvloop")


def _fork_on_request() -> list[int]:
    """Return only in a fork, with the descriptors of its request."""
    from quorate.cli.main import cli

    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            name, descriptors, _, _ = socket.recv_fds(requests, 100, 4)
            if not name:
                os._exit(0)
            cli.get_command(None, name.decode())
            gc.freeze()  # or a collection in the fork would copy every page
            if not (parent := os.fork()):
                if os.fork():
                    os._exit(0)
                return descriptors
            os.waitpid(parent, 0)
            for descriptor in descriptors:
                os.close(descriptor)
            requests.send(b"!")


def _become_the_command(descriptors: list[int]) -> None:
    """Do what ``exec`` and the start of Python would have done."""
    for number, descriptor in enumerate(descriptors[:3]):
        os.dup2(descriptor, number)
        os.close(descriptor)
    with socket.socket(fileno=descriptors[3]) as line, line.makefile("rb") as file:
        request = json.loads(file.readline())  # it is sent after the adoption
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if request["is_session"]:
            os.setsid()
        else:
            os.setpgid(0, request["group"])
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
            usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
            signal.signal(number, signal.SIG_IGN if number in request["ignored"] else usual)
        os.chdir(request["cwd"])
        os.environ.clear()
        os.environ.update(request["environ"])
        time.tzset()
        if usage := sys.modules.get("quorate.node.admin.process_usage"):
            usage._STARTED_SECONDS = time.time()  # read at its import
        sys.orig_argv = command = request["command"]  # a node restarts itself with it
        sys.argv = ["-m", *command[command.index("-m") + 2 :]]
        if command[1] != "-P":
            sys.path.insert(0, request["cwd"])
        line.sendall(b"%d" % os.getpid())


if __name__ == "__main__":
    gc.disable()
    _import_packages(sys.argv[1])
    gc.freeze()
    gc.enable()
    _become_the_command(_fork_on_request())
    runpy.run_module("quorate", run_name="__main__", alter_sys=True)
