"""Makes a Python on Linux lack what it lacks on macOS; children inherit it through PYTHONPATH.

``F_FULLFSYNC`` is added, and each use appends a byte to the file that ``FULL_SYNCS`` names.
"""

import builtins
import errno
import fcntl
import io
import os
import resource
import select
import signal
import socket
import sys
import sysconfig
import tempfile
import time
import urllib.request  # noqa: F401 - on macOS it would load a module that is not here

MISSING = {
    os: "fdatasync pipe2 sched_ SCHED_BATCH SCHED_IDLE RWF_ posix_fa POSIX_FADV waitid pidfd_ "
    "memfd_ eventfd getxattr setxattr listxattr getresuid setresuid copy_file_range splice "
    "O_TMPFILE O_DIRECT$ O_PATH O_NOATIME getrandom sendfile",
    time: "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
    select: "epoll EPOLL",
    socket: "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK SO_PEERCRED SOCK_NONBLOCK "
    "SOCK_CLOEXEC MSG_MORE",
    signal: "sigwaitinfo sigtimedwait pidfd_ SIGRT SIGPWR",
    resource: "prlimit RUSAGE_THREAD",
}
FULL_SYNC = 51
OPEN_MAX = 10_240


def without_proc(real):
    def call(path=".", *arguments, **keywords):
        if str(path).startswith(("/proc", "/sys/")):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return real(path, *arguments, **keywords)

    return call


def control(descriptor, command, *rest, real=fcntl.fcntl, sync=os.fsync):
    if command != FULL_SYNC:
        return real(descriptor, command, *rest)
    with open(os.environ.get("FULL_SYNCS", os.devnull), "ab") as counted:  # noqa: PTH123
        counted.write(b".")
    return sync(descriptor)


def set_limit(which, limits, real=resource.setrlimit):
    if which == resource.RLIMIT_NOFILE and limits[0] > OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")
    real(which, limits)


sysconfig.get_config_vars()  # they are found by the name of the platform
sys.platform = "darwin"
for module, prefixes in MISSING.items():
    for name in [name for name in vars(module) if f"{name}$".startswith(tuple(prefixes.split()))]:
        delattr(module, name)
for module, name in ((builtins, "open"), (io, "open"), (os, "listdir"), (os, "stat")):
    setattr(module, name, without_proc(getattr(module, name)))
tempfile._O_TMPFILE_WORKS = False
sys.modules.pop("selectors", None)  # it may have chosen epoll
fcntl.F_FULLFSYNC, fcntl.fcntl, resource.setrlimit = FULL_SYNC, control, set_limit
set_limit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
