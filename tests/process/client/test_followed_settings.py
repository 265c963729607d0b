"""Decoded settings in a forked child."""

import pytest

from process.client.test_client_in_programs import run

pytestmark = pytest.mark.process


def test_get_follows_changes_in_a_forked_child(server):
    """A setting of a lazy client can stand at module level."""
    program = """
        client = quorate.connect_sync(HOSTS, lazy=True)
        setting, counter = client.follow("/forked", int, default=0), client.counter("/forked")
        print(setting.get(), flush=True)
        if child := os.fork():
            os.waitpid(child, 0)
        for _ in range(2):
            counter.add()
            print(setting.get(timeout_ms=60_000))
    """
    assert run(server, program) == ["0", "1", "2", "3", "4"]
