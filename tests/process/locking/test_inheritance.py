"""A command under ``quorate lock`` starts as it would alone, or under ``flock``."""

import os
import subprocess
import sys

import pytest

from support.harness import PATIENCE, SOURCE, wait_until
from support.lock_commands import finish, sessions

pytestmark = pytest.mark.process

# No shell could make this environment, and none would pass it on.
ODD_PARENT = r"""
import ctypes, os, resource, signal, sys
signal.signal(signal.SIGPIPE, signal.SIG_DFL), signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
for number in (signal.SIGHUP, signal.SIGINT, signal.SIGCHLD, signal.SIGTSTP):
    signal.signal(number, signal.SIG_IGN)
signal.pthread_sigmask(signal.SIG_SETMASK, [signal.SIGUSR1, signal.SIGTTOU])
os.umask(0o027), resource.setrlimit(resource.RLIMIT_NOFILE, (200, 300))
os.dup2(1, 7), os.close(0), os.close(2)
given = [b"PATH=/usr/bin:/bin", b"A=Ren\xe9", b"A=2", b"bare", b"=x", b"", b"a.b c=\n", b"F=old"]
given += [b"PYTHONPATH=" + os.fsencode(sys.argv[1]), b"LARGE=" + b"x" * 100_000]
array = lambda words: (ctypes.c_char_p * (len(words) + 1))(*words)
words = list(map(os.fsencode, sys.argv[2:]))
ctypes.CDLL(None).execvpe(words[0], array(words), array(given))
"""
BEFORE = (sys.executable, "-c", ODD_PARENT, str(SOURCE))


@pytest.mark.parametrize(
    "command",
    [
        ["cat", "/proc/self/environ", "/proc/self/limits"],
        ["grep", "-E", "^(Sig(Ign|Blk)|Umask)", "/proc/self/status"],
        ["ls", "/proc/self/fd"],
        ["printf", "[%s]", "", "--", "-h", "-c", "a\nb", os.fsdecode(b"\xff")],
    ],
    ids=["environment", "signals", "descriptors", "arguments"],
)
def test_the_command_inherits_what_it_would_alone(start, server, command):
    """Byte for byte, also without a locale, standard input or standard error."""
    alone = subprocess.run([*BEFORE, *command], capture_output=True, check=True)
    process = start(f"lock --servers {server.hosts} /a --", command, BEFORE)
    assert process.communicate(timeout=PATIENCE) == (alone.stdout, b"")
    assert process.returncode == 0


def test_the_fence_replaces_a_variable(start, server):
    """A program would find the first of two."""
    process = start(f"lock --servers {server.hosts} --fence-env A /a --", ["printenv", "A"], BEFORE)
    assert int(finish(process)[1]) > 2


def test_input_output_and_exit_codes(start, client):
    """They are passed through, as are SIGPIPE and the effect of nohup."""
    script = "cat; yes | head -1; kill -HUP $$; echo seven >&7; exit 42"
    process = start("lock /a", script, before=("nohup", "sh", "-c", 'exec "$@" 7>&1', "sh"))
    assert finish(process, b"in\n") == (42, "in\ny\nseven\n", "")
    assert sessions(client) == []
    assert finish(start("lead /a", "kill -KILL $$"))[0] == 137


@pytest.mark.parametrize("name", ["lock", "lead"])
def test_programs_are_found_as_by_flock(start, tmp_path, name):
    """The search skips what is not executable; an empty entry is here; ``#!`` may be missing."""
    for path, mode in (("first/job", 0o644), ("first/text", 0o644), ("job", 0o755)):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text('echo "$1"\n')
        (tmp_path / path).chmod(mode)
    options = {"before": ("env", "PATH=first:"), "cwd": tmp_path}
    assert finish(start(f"{name} /a -- job ran", **options)) == (0, "ran\n", "")
    assert finish(start(f"{name} /a -- text", **options))[0] == 126
    code, _, err = finish(start(f"{name} /a --", ["job ran"], **options))
    assert (code, "use -c" in err) == (127, True)


def test_a_shell_line(start):
    """``-c`` goes to ``$SHELL``, or else to ``/bin/sh``."""
    for shell, out in (("", "/bin/sh\n"), ("echo", "-c echo $0 | cat\n")):
        process = start("lock /a -c", ["echo $0 | cat"], ("env", f"SHELL={shell}"))
        assert finish(process) == (0, out, "")


def test_the_holder_before_may_install_the_program(start, client, tmp_path):
    """``lock`` looks for it when it holds."""
    with client.lock("/a"):
        process = start("lock /a -- ./new ran", cwd=tmp_path)
        wait_until(lambda: len(sessions(client)) == 2, PATIENCE, "it waits")
        (tmp_path / "new").symlink_to("/bin/echo")
    assert finish(process) == (0, "ran\n", "")
