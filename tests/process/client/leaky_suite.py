"""A test that uses clients before and after its node; ``test_reopening.py`` runs it."""

import atexit
import subprocess
import sys
import threading
import time

import pytest

import quorate

unused = quorate.connect_sync(request_timeout_ms=500)


def manage():
    program = "import quorate; quorate.connect_sync(request_timeout_ms=500).get('/')"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert b"whose node does not run now" in done.stderr


def attempt(client):
    try:
        with client:
            return "connected"
    except quorate.QuorateError as error:
        return "refused" if "request quorate_server" in str(error) else repr(error)


def heartbeat():
    while True:
        attempt(quorate.connect_sync(request_timeout_ms=500))
        time.sleep(0.005)


@pytest.fixture(scope="module")
def wide():
    yield
    manage()


@pytest.fixture
def early():
    manage()
    return quorate.connect_sync()


@pytest.mark.quorate_server(tick="1s")
def test_leaves_work_behind(wide, early, quorate_server):
    """A client that was made before the node has started follows it, with its chroot."""
    with early, quorate.connect_sync(quorate_server.hosts) as explicit:
        early.create("/early")
        assert explicit.exists("/shop/early")
    threading.Thread(target=heartbeat, daemon=True).start()
    atexit.register(lambda: print(f"at exit: {attempt(unused)}, {attempt(quorate.connect_sync())}"))
