"""Each signal reaches a command under ``quorate lock`` once, however it was addressed."""

import os
import signal
import sys
from pathlib import Path

import pytest

from quorate.cli.locking import processes
from support.harness import PATIENCE, wait_until
from support.lock_commands import finish, line, sessions

pytestmark = pytest.mark.process

# Prints the watchdog's pid, and then each signal. Unlike others, real-time signals never merge.
REPORTER = """if True:
    import os, signal, sys
    numbers = signal.valid_signals() - {signal.SIGTSTP, signal.SIGCONT}
    signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
    exec(sys.argv[1])
    print(os.getppid())
    while True:
        print(signal.sigwaitinfo(numbers).si_signo)
"""
DEFAULTS = ("env", "--default-signal")  # the tests may run under nohup
LAST = signal.SIGRTMAX


def reporter(first="pass"):
    return ["--", sys.executable, "-uc", REPORTER, first]


def children(pid):
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def assert_once(process, number):
    """A second copy would be passed on before a later signal with a higher number."""
    assert line(process) == str(int(number))
    process.send_signal(LAST)
    assert line(process) == str(int(LAST))


@pytest.mark.parametrize("first", ["pass", "os.setsid()"], ids=["in the group", "outside"])
@pytest.mark.parametrize("address", ["pid", "group", "cgroup"])
def test_a_signal_arrives_once(start, address, first):
    """As from kill, from a shell's job control, and from systemd."""
    process = start("lock /a", reporter(first), DEFAULTS)
    parent = int(line(process))
    targets = {
        "pid": [process.pid],
        "group": [-process.pid],
        "cgroup": [*children(parent), parent, process.pid],
    }
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGWINCH, signal.SIGRTMIN):
        for pid in targets[address]:
            os.kill(pid, number)
        assert_once(process, number)


def test_a_signal_that_was_ignored_reaches_a_handler(start):
    """A service under nohup can still be told to reload."""
    process = start("lead /a", reporter(), ("nohup",))
    line(process)
    process.send_signal(signal.SIGHUP)
    assert_once(process, signal.SIGHUP)


def test_signals_do_not_depend_on_the_bystander(start):
    """``pkill -f quorate`` does not match it, and signals are passed on if it is killed."""
    process = start("lock /a -- sh -c", ["echo $PPID; exec sleep 60"], DEFAULTS)
    _, bystander = children(int(line(process)))
    title = Path(f"/proc/{bystander}/cmdline")
    wait_until(lambda: title.read_bytes().startswith(b"bystander\0sh\0"), PATIENCE, "its name")
    assert b"quorate" not in title.read_bytes()
    os.kill(bystander, signal.SIGKILL)
    wait_until(lambda: not title.exists(), PATIENCE, "its end")
    process.terminate()
    assert finish(process) == (-signal.SIGTERM, "", "")


def test_a_stopped_command_is_continued_to_end(start, client):
    """Otherwise SIGTERM would stay pending, and the lock held."""
    process = start("lock /a", "echo $$; kill -STOP $$")
    pid = int(line(process))
    wait_until(lambda: processes.state(pid) == b"T", PATIENCE, "it stops")
    process.terminate()
    assert finish(process) == (-signal.SIGTERM, "", "")
    assert sessions(client) == []


def test_a_child_that_outlives_its_shell_gets_no_second_sigterm(start):
    """It had the one for the group, and is killed after the grace."""
    process = start("lock /a -- sh -c", ['"$@"; true', "sh", *reporter()[1:]], DEFAULTS)
    line(process)
    os.killpg(process.pid, signal.SIGTERM)
    code, out, err = finish(process)
    assert (code, "left behind" in err) == (-signal.SIGTERM, True)
    assert out in ("15\n", "")  # on a busy machine, SIGKILL may come first


def test_a_terminal(start, client):
    """The command reads from it, gets Ctrl-C once, and is told once when it hangs up."""
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as stdin:
        command = reporter("print(open('/dev/tty').readline().strip())")
        before = "setsid", "--ctty", *DEFAULTS
        process = start("lock /a", command, before, stdin=stdin, start_new_session=False)
        keys.write(b"typed\n")
        assert line(process) == "typed"
        line(process)
        keys.write(b"\x03")
        assert_once(process, signal.SIGINT)
    assert_once(process, signal.SIGHUP)


def test_a_job_is_suspended_and_resumed(start):
    """Ctrl-Z and ``fg`` act on the wrapper and the command together."""
    options = {"start_new_session": False, "process_group": 0}
    process = start("lock --session-timeout 40s /a", "echo $$; read line", DEFAULTS, **options)
    pids = process.pid, int(line(process))
    os.killpg(process.pid, signal.SIGTSTP)
    wait_until(lambda: {*map(processes.state, pids)} == {b"T"}, PATIENCE, "both stop")
    os.killpg(process.pid, signal.SIGCONT)
    assert finish(process, b"\n") == (0, "", "")
