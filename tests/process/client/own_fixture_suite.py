"""Tests that define ``quorate_server`` as under release 0.2; ``test_reopening.py`` runs them."""

import os
import subprocess
import sys

import pytest

import quorate
from quorate.testing import QuorateServer

PRODUCTION = dict(os.environ)


def add():
    with quorate.connect_sync() as client:
        return client.counter("/count").add()


def add_in_a_child():
    program = "import quorate; quorate.connect_sync().counter('/count').add()"
    subprocess.run([sys.executable, "-c", program], check=True)


class TestPassedOn:
    @pytest.fixture
    def quorate_server(self, quorate_server):
        return quorate_server

    def test_it_is_followed(self, quorate_server):
        """It also leaves the guard on for the next test to end."""
        assert add() == 1


class TestAContainer:
    @pytest.fixture(autouse=True)
    def _before(self, monkeypatch):
        monkeypatch.delenv("QUORATE_AUTH")

    @pytest.fixture
    def quorate_server(self, monkeypatch):
        assert os.environ["QUORATE_SERVERS"] == PRODUCTION["QUORATE_SERVERS"]
        assert "QUORATE_AUTH" not in os.environ, "the fixtures keep their order"
        with QuorateServer() as container:
            monkeypatch.setenv("QUORATE_SERVERS", container.hosts)
            assert add() == 1
            yield container.hosts
            assert add() == 4

    def test_nothing_is_refused(self, quorate_server):
        """Neither in the fixture, nor in the test, nor in a subprocess."""
        add_in_a_child()
        assert add() == 3


class TestOneNodeForMany:
    @pytest.fixture(scope="class")
    @classmethod
    def quorate_server(cls):
        with QuorateServer() as server, pytest.MonkeyPatch.context() as patch:
            patch.setenv("QUORATE_SERVERS", server.hosts)
            patch.setenv("QUORATE_AUTH", "ann:secret")
            with quorate.connect_sync() as client:
                client.create("/seed", ephemeral=True, acl=quorate.CREATOR_ACL)
                yield server
                client.delete("/seed")
            assert add() == 3

    @pytest.mark.parametrize("number", [1, 2])
    def test_its_client_and_variables_stay(self, quorate_server, number):
        """They name the node already."""
        with quorate.connect_sync() as client:
            client.get("/seed")
        assert add() == number


def test_the_variables_are_back():
    """No fixture has left its node's address behind."""
    for name in ("QUORATE_SERVERS", "QUORATE_AUTH"):
        assert os.environ[name] == PRODUCTION[name]
