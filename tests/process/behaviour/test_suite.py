"""The suite covers the client, and its configurations are what they claim to be."""

import ast
from pathlib import Path

import pytest

import quorate
from support.behaviour import CLIENTS, behaviour
from support.configurations import Team
from support.harness import started

CLIENT_NAMES = ("ann", "bob", "client", "on.client")


def members_used(source):
    """Of a client, by the tests that run with both clients and by the functions that they name."""
    functions = {
        it.name: it for it in ast.parse(source).body if isinstance(it, ast.AsyncFunctionDef)
    }
    reached = [
        function
        for function in functions.values()
        for decorator in map(ast.unparse, function.decorator_list)
        if "behaviour(" in decorator and "only=" not in decorator and "under=" not in decorator
    ]
    while reached:
        for node in ast.walk(reached.pop()):
            if isinstance(node, ast.Name) and node.id in functions:
                reached.append(functions.pop(node.id))
            elif isinstance(node, ast.Attribute) and ast.unparse(node.value) in CLIENT_NAMES:
                yield node.attr


def test_every_public_member_of_the_client_is_used():
    """A new call needs a test in this folder."""
    files = Path(__file__).parent.glob("test_*.py")
    used = {name for file in files for name in members_used(file.read_text(encoding="utf-8"))}
    public = {name for name in dir(quorate.Client) + dir(quorate.SyncClient) if name[0] != "_"}
    assert public - used == set()


async def never_moves(site, ann):
    await ann.ensure("/a")


async def moves_nothing(site, ann):
    await ann.ensure("/")
    await site.move()


@pytest.mark.process
@pytest.mark.parametrize("kind", CLIENTS)
def test_a_test_fails_unless_its_data_has_moved(clusters, kind):
    """Whether it forgets the move, or makes it too early."""
    for scenario, advice in ((never_moves, "call move"), (moves_nothing, "move later")):
        with pytest.raises(AssertionError, match=advice):
            behaviour()(scenario)(clusters, "moved", kind)


@behaviour(under=["moved"], only="blocking")
async def test_after_a_move_only_the_other_group_has_the_data(site, ann):
    """A client that knows no groups confirms it."""
    from kazoo.client import KazooClient
    from kazoo.exceptions import NoAuthError

    await ann.create("/a", b"1", make_parents=True)
    await site.move()
    old, new = (KazooClient(site.cluster.groups[group].servers) for group in (1, 2))
    with started(old), started(new):
        assert new.get(f"{site.root}/a")[0] == b"1"
        with pytest.raises(NoAuthError):
            old.get(f"{site.root}/a")


def read_as(login, clusters, **options):
    url = clusters["secured"].hosts(Team.top).replace("ann:password-of-ann@", login)
    with quorate.connect_sync(url if login else url.replace("auth=sasl&", ""), **options) as client:
        return client.get("/")


@pytest.mark.process
def test_the_secured_node_needs_the_login(clusters):
    """Neither a wrong password nor TLS alone lets a client read."""
    assert read_as("bob:password-of-bob@", clusters)
    with pytest.raises(quorate.AuthFailed):
        read_as("bob:wrong@", clusters)
    with pytest.raises(quorate.AuthFailed):
        read_as("", clusters)


@pytest.mark.process
def test_a_wrong_password_is_reported_as_that(clusters):
    """Only a write that was sent before has an unknown outcome."""
    with pytest.raises(quorate.AuthFailed):
        read_as("bob:wrong@", clusters)


@pytest.mark.process
def test_a_missing_login_is_reported_as_that(clusters):
    """It is no outage."""
    with pytest.raises(quorate.AuthFailed):
        read_as("", clusters)
