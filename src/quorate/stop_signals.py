"""SIGTERM and SIGINT for ``quorate serve``, from the first import until the process ends.

The kernel drops signals that PID 1, as in a container, has no handler for (pid_namespaces(7)). So a
handler is always installed. Before the node serves, it exits at once: nothing is in flight, and
that is as safe as a crash. Every import of quorate loads this module, so it imports very little.
"""

import os
import sys


def is_serve_command(argv: list[str], orig_argv: list[str]) -> bool:
    """Whether these are the arguments of a node process, and not of a program that imports us."""
    if argv[1:2] != ["serve"] or {"--check", "--help", "-h"} & set(argv):
        return False
    if argv[0] == "-m":  # while Python looks for the module
        return orig_argv[-len(argv)] == "quorate"
    return os.path.basename(argv[0]) == "quorate"  # noqa: PTH119 - pathlib is slow to import


def exit_on_stop() -> None:
    """From now on exit with code 0 at a stop signal, also at one that ``hold_stop`` kept."""
    import signal  # noqa: PLC0415 - only in a node

    numbers = (signal.SIGTERM, signal.SIGINT)
    for number in numbers:
        signal.signal(number, lambda *_: os._exit(0))
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)


def hold_stop() -> None:
    """Keep stop signals pending across an ``exec``, which resets their handlers."""
    import signal  # noqa: PLC0415

    signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT))


def guard_start() -> None:
    """Install the handler if this process is a node; called first on package import."""
    if is_serve_command(sys.argv, sys.orig_argv):
        exit_on_stop()
