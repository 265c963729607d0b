"""``quorate lock`` and ``quorate lead`` with real commands, signals and terminals."""

import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

import quorate
from quorate.cli.locking import watchdog
from support.harness import PATIENCE, environment, is_alive, quorate_command, wait_until
from support.local_cluster import logged_server

pytestmark = pytest.mark.process

# Survives SIGTERM, and so does its daemon. Prints the watchdog's pid, its own and the daemon's.
STUBBORN = """
daemon=$(trap '' TERM; setsid sleep 60 >/dev/null 2>&1 & echo $!)
trap 'echo term' TERM
echo $PPID $$ $daemon
while kill -0 $daemon; do sleep 1 & wait; done
"""
HOLD = "echo held; read line"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with logged_server(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts) as client:
        yield client


@pytest.fixture
def start(server, client):
    """Starts ``quorate WORDS -- sh -c SCRIPT`` in a session of its own."""

    def start(words, script=None, before=(), **options):
        command = quorate_command(*words.split(), *(("--", "sh", "-c", script) if script else ()))
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        environ = environment() | {"QUORATE_SERVERS": server.hosts, "PYTHONWARNINGS": "error"}
        options = {"start_new_session": True, "bufsize": 0, "env": environ} | pipes | options
        process = stack.enter_context(subprocess.Popen([*before, *command], **options))
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start
    for session in sessions(client):
        server.expire(session)
    wait_until(lambda: not sessions(client), PATIENCE, "the next test finds the lock free")


def sessions(client):
    with suppress(quorate.NoNode):
        stats = [client.exists(f"/a/{name}") for name in client.children("/a")]
        return [stat.ephemeral_owner for stat in stats if stat is not None]
    return []


def line(process):
    assert select.select([process.stdout], [], [], PATIENCE)[0], "no output"
    return process.stdout.readline().decode().strip()


def finish(process, text=b""):
    out, err = process.communicate(text, timeout=PATIENCE)
    return process.returncode, out.decode(), err.decode()


@pytest.mark.short
def test_commands_take_turns_with_rising_fences(start, tmp_path):
    """No two run at once."""
    script = "echo $FENCE >> log; sleep 0.2; echo $FENCE >> log"
    processes = [start("lock /a --fence-env FENCE", script, cwd=tmp_path) for _ in range(3)]
    assert [finish(process) for process in processes] == [(0, "", "")] * 3
    fences = [int(word) for word in (tmp_path / "log").read_text().split()]
    assert fences == sorted([*set(fences)] * 2)
    assert len(fences) == 6


def test_the_command_runs_as_it_would_alone(start, client):
    """Descriptors, exit codes, SIGPIPE and the effect of nohup are passed through."""
    script = "cat; yes | head -1; kill -HUP $$; echo seven >&7; exit 42"
    process = start("lock /a", script, before=("nohup", "sh", "-c", 'exec "$@" 7>&1', "sh"))
    assert finish(process, b"in\n") == (42, "in\ny\nseven\n", "")
    assert sessions(client) == []
    assert finish(start("lead /a", "kill -KILL $$"))[0] == 137


def test_giving_up(start, client):
    """A waiter that gives up or is terminated runs nothing and leaves the queue."""
    with client.lock("/a", shared=True):
        code, out, err = finish(start("lock --wait 100ms /a", "echo ran"))
        assert (code, out, "was not run" in err) == (1, "", True)
        assert finish(start("lock -n -E 0 /a", "echo ran")) == (0, "", "")
        assert finish(start("lock -n --shared /a", "echo ran")) == (0, "ran\n", "")
        waiter = start("lead /a", "echo ran")
        wait_until(lambda: len(sessions(client)) == 2, PATIENCE, "it waits")
        waiter.send_signal(signal.SIGUSR1)
        waiter.terminate()
        assert finish(waiter) == (-signal.SIGTERM, "", "")
        assert len(sessions(client)) == 1


def test_permits(start, client):
    """The command counts as one holder of a semaphore."""
    with client.semaphore("/a", permits=2):
        assert line(start("lock --permits 2 /a", HOLD)) == "held"
        assert client.semaphore("/a", permits=2).try_acquire() is None


@pytest.mark.parametrize(
    ("fault", "code"),
    [("cut", 124), ("freeze", 124), ("kill", -9), ("kill group", -9), ("kill watchdog", 125)],
)
def test_all_processes_are_dead_before_the_next_holder(start, server, client, fault, code):
    """That holds for a command that ignores SIGTERM, and for its daemon."""
    process = start("lock --session-timeout 8s --grace 1600ms /a", STUBBORN)
    parent, *pids = map(int, line(process).split())
    assert all(map(is_alive, pids))
    with ExitStack() as faults:
        if fault == "cut":
            faults.enter_context(server.cut(*sessions(client)))
        elif fault == "freeze":
            process.send_signal(signal.SIGSTOP)
            faults.callback(process.send_signal, signal.SIGCONT)
        else:
            targets = {"kill": process.pid, "kill group": -process.pid, "kill watchdog": parent}
            os.kill(targets[fault], signal.SIGKILL)
        with client.lock("/a", timeout_ms=30_000):
            assert not any(map(is_alive, pids))
    result, out, err = finish(process)
    assert result == code
    assert "Traceback" not in err
    if code == 124:
        assert (out, "is in doubt" in err) == ("term\n", True)


def test_processes_left_behind_end_before_the_release(start, client):
    """The exit code is still that of the command."""
    process = start("lock --grace 300ms /a", "trap '' TERM; setsid sleep 60 & echo $!; exit 3")
    pid = int(line(process))
    with client.lock("/a", timeout_ms=30_000):
        assert not is_alive(pid)
    assert finish(process)[0] == 3


def test_the_lock_is_held_during_a_slow_shutdown(start, server, client):
    """After SIGTERM the command may take longer than a session, and survives a reconnection."""
    script = "trap 'echo term; read line; exit 5' TERM; echo held; sleep 60 & wait"
    process = start("lock --session-timeout 6s /a", script)
    assert line(process) == "held"
    process.terminate()
    assert line(process) == "term"
    server.disconnect(*sessions(client))
    with pytest.raises(quorate.TimedOut):
        client.lock("/a").acquire(timeout_ms=6500)
    assert finish(process) == (5, "", "")


@pytest.mark.short
def test_lead_runs_the_command_again_in_each_term(start, server, client):
    """Python's elections see the same leader and fence."""
    process = start("lead /a --note web-1 --fence-env F", "echo $F $$; exec sleep 60")
    fence, pid = map(int, line(process).split())
    for lose in (
        lambda: server.expire(*sessions(client)),
        lambda: client.delete("/a/" + client.children("/a")[0]),
    ):
        leader, old = client.election("/a").leader(), pid
        assert (leader.note, leader.fence) == (b"web-1", fence)
        lose()
        fence, pid = map(int, line(process).split())
        assert fence > leader.fence
        assert not is_alive(old)
    process.terminate()
    assert finish(process)[0] == -signal.SIGTERM
    assert sessions(client) == []


def test_a_terminal(start, client):
    """The command reads from it, gets Ctrl-C exactly once, and ends when it hangs up."""
    program = """if True:
        import signal
        signal.pthread_sigmask(signal.SIG_BLOCK, [2])
        print(open("/dev/tty").readline().strip())
        print(signal.sigwaitinfo([2]).si_pid, signal.sigtimedwait([2], 0.5))
        signal.pause()
    """
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as stdin:
        script = f"exec '{sys.executable}' -uc '{program}'"
        before = "setsid", "--ctty", "env", "--default-signal"  # the tests may run under nohup
        process = start("lock /a", script, before, stdin=stdin, start_new_session=False)
        keys.write(b"typed\n")
        assert line(process) == "typed"
        keys.write(b"\x03")
        assert line(process) == "0 None"
    assert process.wait(30) == -signal.SIGHUP
    assert sessions(client) == []


def test_a_deadline_that_moves_closer_only_shortens_the_grace():
    """After a reset connection, the client gets time to reconnect."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        now_ms = watchdog.now_ms()
        ours.send(watchdog.MESSAGE.pack(watchdog.DEADLINE, now_ms + 20_000))
        numbers = map(str, (theirs.fileno(), now_ms + 90_000, 30_000))
        command = [sys.executable, "-I", watchdog.__file__, *numbers, "sleep", "0.2"]
        subprocess.run(command, pass_fds=[theirs.fileno()], check=True)
        assert watchdog.MESSAGE.unpack(ours.recv(100)) == (watchdog.EXITED, 0)


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("lock /a echo -n", 2, "PATH -- COMMAND"),
        ("lock a -- true", 2, "'a'"),
        ("lock -w 5 /a -- true", 2, "--wait: "),
        ("lock --fence-env A=1 /a -- true", 2, "not a variable name"),
        ("lead --grace 5s /a -- true", 2, "--session-timeout to 25000ms"),
        ("lead --grace 1m --session-timeout 5m /a -- true", 2, "--session-timeout-max"),
        ("lead /a -- ./missing", 127, "not found"),
        ("lead /a -- ./", 126, "not executable"),
    ],
)
def test_mistakes_are_reported_without_waiting(start, client, tmp_path, words, code, message):
    """The lock is taken, and the error comes all the same."""
    with client.lock("/a"):
        result, _, err = finish(start(words, cwd=tmp_path))
    assert result == code
    assert message in err
