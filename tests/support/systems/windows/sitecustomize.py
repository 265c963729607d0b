"""Makes a Python on Linux lack what it lacks on Windows; children inherit it through PYTHONPATH.

The standard library is loaded first, since it has its own ways on Windows, which are not here.
"""

import asyncio
import builtins
import errno
import io
import os
import select
import selectors
import shutil  # noqa: F401
import signal
import socket
import stat
import subprocess
import sys
import tempfile  # noqa: F401
import time
from functools import partial
from types import SimpleNamespace

MODULES = "fcntl resource pwd grp termios tty pty readline curses syslog uvloop"
MISSING = {
    os: "fork register_at_fork fdatasync pipe2 sched_ SCHED_ RWF_ posix_ wait3 wait4 waitid pidfd_ "
    "WNOHANG WUNTRACED killpg setsid getpgid getpgrp setpgid getuid geteuid getgid getegid "
    "getgroups chown fchown fchmod pread pwrite readv writev sysconf confstr statvfs fstatvfs "
    "uname nice setpriority getloadavg mkfifo O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK O_NOCTTY",
    time: "CLOCK_ clock_ tzset pthread_",
    select: "epoll poll",
    socket: "AF_UNIX send_fds recv_fds SO_REUSEPORT SOCK_NONBLOCK SOCK_CLOEXEC MSG_DONTWAIT "
    "TCP_USER_TIMEOUT",
    signal: "SIGHUP SIGKILL SIGALRM SIGVTALRM SIGPROF SIGCHLD SIGSTOP SIGCONT SIGPIPE SIGQUIT "
    "SIGUSR SIGTSTP SIGWINCH SIG_BLOCK SIG_UNBLOCK SIG_SETMASK ITIMER_ setitimer getitimer alarm "
    "pause pthread_ sigwait sigpending siginterrupt",
}


def open_file(file, mode="r", buffering=-1, encoding=None, *rest, real=open, **keywords):
    """Without /proc, and with a code page where no encoding is named."""
    if str(file).startswith(("/proc", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), file)
    if "b" not in mode and encoding in (None, "locale"):
        encoding = "cp1252"
    return real(file, mode, buffering, encoding, *rest, **keywords)


class SocketSelector(selectors.SelectSelector):
    def register(self, fileobj, events, data=None):
        key = super().register(fileobj, events, data)
        if not stat.S_ISSOCK(os.fstat(key.fd).st_mode):
            raise OSError(errno.ENOTSOCK, "only sockets can be selected")
        return key


def not_implemented(*_):
    raise NotImplementedError


subprocess.signal = SimpleNamespace(**vars(signal))
subprocess.os = SimpleNamespace(**vars(os))
socket.socketpair = partial(socket.socketpair, socket.AF_UNIX)
asyncio.unix_events._UnixSelectorEventLoop.add_signal_handler = not_implemented
selectors.DefaultSelector = SocketSelector
sys.modules.update(dict.fromkeys(MODULES.split()))
for module, prefixes in MISSING.items():
    for name in [name for name in vars(module) if name.startswith(tuple(prefixes.split()))]:
        delattr(module, name)
builtins.open = io.open = open_file
sys.stdout.reconfigure(encoding="cp1252", errors="strict")
sys.stderr.reconfigure(encoding="cp1252", errors="backslashreplace")
