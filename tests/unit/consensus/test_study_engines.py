"""Multi-Paxos and ZAB at their edges: refusals, the wire, and random schedules."""

from contextlib import suppress
from itertools import permutations

import pytest

from quorate.consensus.engine import ChangeOutcome, Received
from quorate.consensus.raft.messages import TimeoutNow
from quorate.consensus.registry import ENGINES, describe_hard_state
from quorate.errors import RemoteProtocolError, WrongDirectory
from support.raft_cluster import RaftCluster, add
from support.raft_schedule import Schedule
from support.study_cluster import led_by_1, propose_to, take_over

both = pytest.mark.parametrize("engine", ["paxos", "zab"])


@both
def test_a_change_of_members_is_refused(engine):
    """The answer names the engine and the reason (PX-8)."""
    cluster = led_by_1(engine)
    cluster.change(1, "c", add(4))
    (answer,) = cluster.answers["c"]
    assert answer.outcome is ChangeOutcome.REFUSED
    assert f"the {engine} engine has fixed membership" in answer.reason


@pytest.mark.parametrize(("writer", "reader"), list(permutations(ENGINES, 2)))
def test_the_directory_of_another_engine_is_refused(writer, reader):
    """The error says which engine to start."""
    cluster = led_by_1(writer)
    assert writer == "raft" or writer in describe_hard_state(cluster.nodes[2].disk.hard_state)
    cluster.crash(2)
    cluster.engine_name = reader
    with pytest.raises(WrongDirectory, match=f"start with --engine {writer}"):
        cluster.start(2)


@both
def test_a_single_node_serves(engine):
    """It is its own majority, also after a restart."""
    cluster = RaftCluster(1, engine=engine)
    for payload in "ab":
        cluster.crash(1)
        cluster.start(1)
        cluster.run(20)
        cluster.propose(1, payload)
    assert cluster.nodes[1].applied == ["a", "b"]


@both
def test_a_candidate_gives_up_if_what_it_lacks_is_compacted(engine):
    """It cannot fetch these entries, so another node is elected and sends it a snapshot."""
    cluster = led_by_1(engine, log_keep_entries=0)
    propose_to(cluster, [1, 2], "a")
    cluster.take_snapshot(2)
    cluster.crash(1)
    cluster.heal()
    cluster.step(3, Received(1, TimeoutNow(1)))
    cluster.settle()
    assert any("campaign given up" in reason for reason in cluster.nodes[3].state.ignored)
    cluster.run(2000)
    assert (cluster.leader(), cluster.nodes[3].applied) == (2, ["a"])


@both
def test_damaged_messages_are_refused(engine):
    """A cut or lengthened message is refused; one with a changed byte may also be another one."""
    cluster = led_by_1(engine)
    propose_to(cluster, [1, 2], "a")
    take_over(cluster, 3, 2)
    codec = cluster.nodes[1].engine
    for message in {type(each): each for each in cluster.delivered}.values():
        data = codec.encode(message)
        for wrong in (data + bytes(8), *(data[:size] for size in range(len(data)))):
            with pytest.raises(RemoteProtocolError):
                codec.decode(wrong)
        for at in range(len(data)):
            changed = data[:at] + b"\xff" + data[at + 1 :]
            with suppress(RemoteProtocolError):
                assert codec.encode(codec.decode(changed)) == changed


@both
@pytest.mark.parametrize("seed", range(12))
def test_random_schedules_are_safe_and_end_in_agreement(engine, seed):
    """With reordering, crashes, leases, full disks and a log that is paged out."""
    Schedule(
        seed,
        engine=engine,
        lease_reads=seed % 4 == 0,
        log_memory_bytes=8 if seed % 3 == 0 else 1 << 20,
        no_space_percent=seed % 2 * 40,
    ).run()
