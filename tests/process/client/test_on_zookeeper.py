"""Tests of tests/simulation/client/ whose claims also hold on ZooKeeper, in real time."""

import asyncio
import inspect
from functools import partial
from types import SimpleNamespace

import pytest

import quorate
from quorate.client import driver
from quorate.client.core import session
from simulation.client import (
    test_caches,
    test_guards,
    test_older_caches,
    test_outcomes,
    test_sessions,
    test_transactions,
)
from support.harness import PATIENCE
from support.services import needs_zookeeper
from support.virtual_time import call_with_clients

pytestmark = [pytest.mark.process, needs_zookeeper]

TESTS = [
    test_older_caches.test_a_writer_that_has_lost_its_turn_queues_again,
    test_caches.test_a_cancelled_write_leaves_nothing_stale_and_nothing_behind,
    test_guards.test_writes_in_a_block_have_their_plain_results_until_its_znode_is_deleted,
    test_outcomes.test_a_timeout_at_the_last_arrival_gives_both_parties_the_same_answer,
    test_outcomes.test_a_party_that_does_not_wait_passes_only_as_the_last_one,
    test_outcomes.test_a_party_that_may_not_delete_its_znode_is_never_refused,
    test_sessions.test_an_iterator_that_is_dropped_stops_watching,
    test_sessions.test_unknown_credentials_are_refused_at_once,
    test_transactions.test_a_condition_that_waits_for_the_session_is_refused_where_it_is_unknown,
]


@pytest.fixture
def play(clusters, monkeypatch):
    """Runs a test's body. A withdrawal is confirmed in time, however slow the machine is."""
    for module in (driver, session):
        monkeypatch.setattr(module, "CLOSE_TIMEOUT_MS", int(PATIENCE * 1_000))
    connect = partial(quorate.connect, clusters["zookeeper"].servers, session_timeout_ms=40_000)

    def run(test, **arguments):
        if "monkeypatch" in inspect.signature(test).parameters:
            arguments["monkeypatch"] = monkeypatch
        call = call_with_clients(inspect.unwrap(test), SimpleNamespace(connect=connect), arguments)
        asyncio.run(asyncio.wait_for(call, 2 * PATIENCE))

    return run


@pytest.mark.parametrize("test", TESTS)
def test_the_client_does_the_same_on_zookeeper(play, test):
    """Each test states its own claim."""
    play(test)


@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("how", ["cancel", "close"])
def test_a_stopped_party_does_the_same_on_zookeeper(play, how, is_counted):
    """It passes exactly if it was counted."""
    test = test_outcomes.test_a_party_that_is_stopped_passes_exactly_if_it_was_counted
    play(test, how=how, is_counted=is_counted)
