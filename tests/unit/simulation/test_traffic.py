"""What messages cost, and who notices that nodes repeat themselves."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.simulation.checks.retransmission import TrafficChecker
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.scenario import RunSettings, Scenario, parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.replication.batch import encode_sub_batch
from quorate.replication.turn import Channel
from support.seeded_runs import run_seed

SECOND = 1_000_000
BATCHES = [encode_sub_batch(1, 1, number, bytes(100)) for number in (1, 2, 3, 4)]

FULL_FOLLOWER = """quorate scenario 1
seed 1
workload cells
nodes 3
clients 1
duration 7s
calm 5s
set election_timeout_ms 500
set link_bytes_per_ms 1000
at 2s fill 2
at 5s heal-disk 2
""" + "\n".join(f"client 1 at {at_ms}ms flood 1" for at_ms in range(2_100, 2_300, 10))
"""One follower drops twenty entries, for want of space."""


STALLED_FOLLOWER = """quorate scenario 1
seed 1
workload cells
nodes 3
clients 1
duration 5s
set link_bytes_per_ms 1000
set log_memory_bytes 1
set snapshot_bytes_min 1000000
at 1s kill 2
at 2s restart 2
at 2s stall-disk 2 2s
""" + "\n".join(f"client 1 at {at_ms}ms write a {at_ms}" for at_ms in range(1_400, 1_900, 20))
"""One follower gets entries that only the leader's disk has, and cannot acknowledge them."""


def test_a_chunk_from_the_disk_may_be_repeated_once_per_election_timeout():
    """It is the probe, as the chunk of a snapshot is."""
    assert "log-paged" in attempt(parse_scenario(STALLED_FOLLOWER, "test")).situations


class Sender:
    """Node 1, which sends batches to node 2 and is checked."""

    def __init__(self):
        self.reasons = 0
        self.checker = TrafficChecker(lambda: self.reasons, SECOND)

    def send(self, at_us, *batches):
        core = SimpleNamespace(node_id=1)
        self.checker.on_send(at_us, core, 2, Channel.FORWARD, b"".join(batches))


def test_what_is_sent_again_and_again_without_a_reason_is_reported():
    """Once more is allowed for all of it, and now and then for a single batch."""
    sender = Sender()
    sender.send(0, *BATCHES)
    sender.send(SECOND, *BATCHES)
    for second in range(2, 9):
        sender.send(second * SECOND, BATCHES[0])
    sender.send(9 * SECOND, *BATCHES)
    with pytest.raises(Violation, match=r"5\.2 for each that was new"):
        sender.send(10 * SECOND, *BATCHES[:2])


def test_a_reason_to_send_again_begins_a_new_account():
    """After each lost message or new leader everything may be sent anew."""
    sender = Sender()
    for second in range(20):
        sender.reasons += 1
        sender.send(second, *BATCHES)


def test_what_a_full_disk_dropped_may_be_sent_again():
    """When there is space again, the node lacks all that it was sent meanwhile."""
    sender = Sender()
    for second in range(20):
        sender.send(second, *BATCHES)
        sender.checker.on_dropped(1, 2)
    sender.checker.on_dropped(1, 3)  # of which nothing is known


def test_a_follower_with_a_full_disk_is_no_reason_to_report_its_leader():
    """It asks for the entries that it dropped, once while it is full and once afterwards."""
    scenario = parse_scenario(FULL_FOLLOWER, "full follower")
    assert not isinstance(attempt(scenario), Failure)


def test_nodes_that_are_busy_for_too_long_elect_nobody():
    """A message may cost a node more time than it has: then the cluster never comes to rest."""
    scenario = draw_scenario(
        1, ScenarioOptions("cells", 3, 1, 2 * SECOND, faults=()), workload_named
    )
    settings = replace(scenario.settings, message_us=300)
    assert not isinstance(attempt(replace(scenario, settings=settings)), Failure)
    settings = replace(settings, message_us=400_000)
    found = attempt(replace(scenario, settings=settings, calm_us=5 * SECOND))
    assert isinstance(found, Failure)
    assert found.broken.name == "replicas come to agree"


def test_without_costs_nothing_takes_time():
    """Scenario files of before there were costs run as they did."""
    assert (RunSettings().link_bytes_per_ms, RunSettings().message_us) == (0, 0)
    assert not isinstance(attempt(Scenario(1, "cells", duration_us=SECOND)), Failure)


@pytest.mark.long
@pytest.mark.parametrize(("seed", "seconds"), [(47, 15), (4759, 20)], ids=["rejected", "relinked"])
def test_rejected_probes_and_new_links_are_reasons_to_repeat(seed, seconds):
    """A leader goes back several terms; a paused node finds that its link broke twice."""
    options = ScenarioOptions(duration_us=seconds * SECOND)
    assert run_seed(seed, options).elections
