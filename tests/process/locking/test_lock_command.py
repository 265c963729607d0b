"""``quorate lock`` and ``quorate lead`` wait, hold, and stop the command in time."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.cli.locking import messages, processes, watchdog
from quorate.cli.locking.inheritance import Inheritance
from support.certificates import stranger
from support.harness import PATIENCE, Cluster, is_alive, wait_until
from support.lock_commands import HOLD, finish, line, sessions
from support.ports import HOST, free_ports
from support.signals import send_signal

pytestmark = pytest.mark.process

# Survives SIGTERM, and so does its daemon. Prints the watchdog's pid, its own and the daemon's.
STUBBORN = """
daemon=$(trap '' TERM; setsid sleep 60 >/dev/null 2>&1 & echo $!)
trap 'echo term' TERM
echo $PPID $$ $daemon
while kill -0 $daemon; do sleep 1 & wait; done
"""


def test_commands_take_turns_with_rising_fences(start, tmp_path):
    """No two run at once."""
    script = "echo $FENCE >> log; sleep 0.2; echo $FENCE >> log"
    processes = [start("lock /a --fence-env FENCE", script, cwd=tmp_path) for _ in range(3)]
    assert [finish(process) for process in processes] == [(0, "", "")] * 3
    fences = [int(word) for word in (tmp_path / "log").read_text().split()]
    assert fences == sorted([*set(fences)] * 2)
    assert len(fences) == 6


def test_giving_up(start, client):
    """A waiter that gives up or is terminated runs nothing and leaves the queue."""
    with client.lock("/a", shared=True, note=b"web\x1b[2J"):
        code, out, err = finish(start("lock --wait 100ms /a", "echo ran"))
        assert (code, out, "was not run" in err) == (1, "", True)
        assert r"web\x1b[2J" in err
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
    """That holds for a command that ignores SIGTERM, and for its daemon, despite ``-o``."""
    process = start("lock -o --session-timeout 8s --grace 1600ms /a", STUBBORN)
    parent, *pids = map(int, line(process).split())
    assert all(map(is_alive, pids))
    with ExitStack() as faults:
        if fault == "cut":
            faults.enter_context(server.cut(*sessions(client)))
        elif fault == "freeze":
            send_signal(process.pid, signal.SIGSTOP)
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


def test_a_reset_leaves_the_lock_with_a_frozen_wrapper(start, client):
    """The command runs on, and nobody else gets the lock after the hang-up timeout."""
    resetter = """if True:
        import os, runpy, signal, sys
        from quorate.cli.locking import job
        sys.path.append(sys.argv[1])
        from support.resets import reset
        async def renew(self, hold, channel, renew=job.Job._renew):
            sys.stdin.readline()
            reset(*hold.engine.descriptors())
            os.kill(os.getpid(), signal.SIGSTOP)
            return await renew(self, hold, channel)
        job.Job._renew = renew
        del sys.argv[: sys.argv.index("lock") - 1]
        runpy.run_module("quorate", run_name="__main__")
    """
    before = sys.executable, "-c", resetter, str(Path(__file__).parents[2])
    process = start("lock --session-timeout 40s /a", "echo $$; exec sleep 60", before)
    pid = int(line(process))
    process.stdin.write(b"\n")
    wait_until(lambda: processes.state(process.pid) == b"T", 20, "the reset")
    with pytest.raises(quorate.LockBusy):
        client.lock("/a").acquire(timeout_ms=1_000)
    assert is_alive(pid)
    process.kill()


def test_processes_left_behind_end_before_the_release(start, client):
    """The exit code is still that of the command."""
    process = start("lock --grace 300ms /a", "trap '' TERM; setsid sleep 60 & echo $!; exit 3")
    pid = int(line(process))
    with client.lock("/a", timeout_ms=30_000):
        assert not is_alive(pid)
    message = (
        "quorate: stopped 1 process that the command left behind; --leave-running spares them\n"
    )
    assert finish(process) == (3, "", message)


def test_a_daemon_can_be_left_running(start, client):
    """It does not keep the lock. The children of a shell that was killed are no daemons."""
    script = "setsid sleep 60 >/dev/null 2>&1 & echo $!;"
    code, out, err = finish(start("lock --leave-running /a", script))
    assert is_alive(int(out))
    os.kill(int(out), signal.SIGKILL)
    assert (code, err, sessions(client)) == (0, "", [])
    code, out, err = finish(start("lock --leave-running /a", script + "kill -KILL $$"))
    assert (code, is_alive(int(out)), "left behind" in err) == (137, False, True)


def test_a_command_that_is_stopped_leaves_nothing_running(start, client):
    """Also if it answers SIGTERM with exit code 0."""
    process = start("lock --leave-running /a", STUBBORN.replace("echo term", "exit 0"))
    *_, daemon = map(int, line(process).split())
    client.delete("/a/" + client.children("/a")[0])
    assert (process.wait(PATIENCE), is_alive(daemon)) == (124, False)


def test_any_text_names_a_lock(start, client):
    """It is the lock that the Python client has under that key."""
    process = start("lock /keys --key", ["a/b c", "-c", HOLD])
    assert line(process) == "held"
    (holder,) = client.lock("/keys", key="a/b c").contenders()
    assert holder.note == f"{socket.gethostname()}:{process.pid}".encode()
    assert finish(process, b"\n") == (0, "", "")


def test_an_outage_is_no_conflict(start, server, client):
    """``-E 0`` does not hide a service that stops answering during ``--wait``."""
    with client.lock("/a"):
        (own,) = sessions(client)
        process = start("lock --wait 6s -E 0 /a", "echo ran")
        other = wait_until(lambda: set(sessions(client)) - {own}, PATIENCE, "it waits")
        with server.cut(*other):
            assert finish(process)[:2] == (125, "")


@pytest.mark.usefixtures("short_log")
def test_the_start_without_a_service(start, server, tmp_path):
    """``lead`` and a long ``--wait`` outlast it; a cron job and a wrong certificate fail."""
    authority, (port,) = DevAuthority(tmp_path / "certs"), free_ports(1)
    own, other = authority.node(1), stranger(tmp_path / "other")
    foreign = f"--tls-cert {other.node(1).cert} --tls-key {other.pair('node-1').key}"
    with Cluster(tmp_path, size=1) as cluster:
        cluster.nodes[1].options = [
            *("--tls-ca", str(authority.own.cert), "--tls-cert", str(own.cert)),
            *("--tls-key", str(own.key), "--client-tls-listen", f"{HOST}:{port}"),
        ]
        cluster.start()
        secured = f"lead /a --servers {HOST}:{port} --tls-ca"
        with server.stop():
            lead, waiter = start("lead /a", "echo ran"), start("lock -v -w 5m /a", "echo ran")
            failing = [
                start(arguments, "echo ran")
                for arguments in (
                    "lock /a",
                    "lock --once-per 1h /a",
                    f"{secured} {other.own.cert}",
                    f"{secured} {authority.own.cert} {foreign}",
                )
            ]
            assert [finish(process)[:2] for process in failing] == [(125, "")] * 4
            assert "still trying" in line(lead, "stderr")
            assert "still trying" in line(waiter, "stderr")
    assert finish(lead) == (0, "ran\n", "")
    assert finish(waiter)[:2] == (0, "ran\n")


def test_the_lock_is_held_during_a_slow_shutdown(start, server, client):
    """After SIGTERM the command may take longer than a session, and survives a reconnection."""
    script = "trap 'echo term; read line; exit 5' TERM; echo held; while :; do sleep 1; done"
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


def test_a_deadline_that_moves_closer_only_shortens_the_grace():
    """The command does not stop at once, because the next deadline may be later again."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        now_ms = processes.now_ms()
        messages.send(ours.fileno(), messages.DEADLINE, now_ms + 20_000)
        arguments = watchdog.command_line(theirs.fileno(), now_ms + 90_000, 30_000, leaves=False)
        given = Inheritance.own().encode()
        command = [*arguments, "0", "sleep", "0.2"]
        subprocess.run(command, input=given, pass_fds=[theirs.fileno()], check=True)
        assert messages.receive(ours.fileno()) == (messages.EXITED, 0, 0, 0)


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        ("lock /a echo -n", 2, "PATH -- COMMAND"),
        ("lock /a sh -c true", 2, "PATH -- COMMAND"),
        ("lock /a", 2, "PATH -- COMMAND"),
        ("lock /a -c true -- true", 2, "either -c or"),
        ("lock --once-per 0s /a -- true", 2, "from 1s to 366d"),
        ("lock --once-per 1h -s /a -- true", 2, "cannot be combined"),
        ("lock --once-per 1d /a -- missing", 127, "not found"),
        ("lock a -- true", 2, "'a'"),
        ("lock -w 5 /a -- true", 2, "--wait: "),
        ("lock --fence-env A=1 /a -- true", 2, "not a variable name"),
        ("lead --grace 5s /a -- true", 2, "--session-timeout to 25000ms"),
        ("lead --grace 1m --session-timeout 5m /a -- true", 2, "--session-timeout-max"),
        ("lead /a -- ./missing", 127, "not found"),
        ("lead /a -- ./", 126, "not executable"),
    ],
)
def test_mistakes_are_reported_without_waiting(start, client, tmp_path, arguments, code, message):
    """The lock is taken, and the error comes all the same."""
    with client.lock("/a"):
        result, _, err = finish(start(arguments, cwd=tmp_path))
    assert result == code
    assert message in err
