"""A leader raises the log to ``LEVEL_MIN`` before all else, and no node serves below it."""

import pytest

from quorate.consensus.engine import Propose, TransferLeadership
from quorate.consensus.entry import EntryKind
from quorate.protocol import zookeeper_client as wire
from quorate.replication import replica as replica_module
from quorate.replication.batch import encode_note, note_in
from quorate.replication.log_state import LEVEL_MAX, LEVEL_MIN, level_note
from quorate.replication.snapshots import split_header
from quorate.replication.timekeeper import Timekeeper
from support.fake_engine import Bench
from support.mutants import catches
from support.server_trio import WALL_MS, Trio

FIRST_NOTE = level_note(LEVEL_MIN, "")
OLD_NOTE = level_note(1, "")


def pass_ticks(trio):
    for now_ms in range(3_000, 3_100, 10):
        trio.settle()
        for server in trio.servers.values():
            server.tick(now_ms, WALL_MS + now_ms)


def waits_for_a_tick(patches):
    patches.put(replica_module, "LEVEL_MIN", 0)


@catches(waits_for_a_tick)
@pytest.mark.parametrize("level", range(LEVEL_MIN))
def test_the_note_comes_once_and_before_a_batch_that_has_waited(level):
    """The batch would be applied by the rules of the old level."""
    bench = Bench(level=level)
    bench.replica.log_state.time_ms = 1  # the log is not empty
    bench.replica.submit(b"early")
    bench.lead(1, established=True)
    bench.replica.tick(10, WALL_MS)
    bench.replica.take()
    notes = [note_in(each.payload) for each in bench.engine.of(Propose)]
    assert notes == [FIRST_NOTE, b""]


@pytest.mark.parametrize("has_old_batch", [True, False])
def test_a_node_that_has_applied_batches_below_it_takes_a_snapshot(has_old_batch):
    """No later start replays them. A new cluster has nothing to save."""
    bench = Bench(level=0)
    if has_old_batch:
        bench.commit_sub(b"old")
    bench.commit(encode_note(5, FIRST_NOTE))
    job = bench.replica.take().save_snapshot
    assert (job is not None) is has_old_batch
    assert job is None or split_header(job.chunks)[0].level == LEVEL_MIN


def test_a_new_cluster_begins_with_the_note():
    """Its first write is applied at the highest level."""
    entries = []

    def collect(turn):
        entries.extend(entry for step in turn.persists for entry in step.entries)

    trio = Trio(collect)
    (client,) = trio.connect(1)
    trio.ask(client, wire.create(b"/a"))
    first, *others = sorted(
        {(it.index, it.payload) for it in entries if it.kind == EntryKind.BATCH}
    )
    assert note_in(first[1]) == level_note(LEVEL_MAX, "")
    assert others


def test_followers_of_a_leader_that_holds_the_level_serve_once_another_node_leads(monkeypatch):
    """A leader of 0.3.0 with ``feature_level_max = 1`` does that."""
    note = Timekeeper.note

    def held_note(keeper, state, configuration):
        if keeper._node_id != 1:
            return note(keeper, state, configuration)
        return b"" if state.level else OLD_NOTE

    monkeypatch.setattr(Timekeeper, "note", held_note)
    trio = Trio()
    follower = trio.servers[2]
    assert (trio.leader(), follower.replica.log_state.level) == (1, 1)
    assert not follower.is_serving()
    assert "remove feature_level_max" in follower.why_not_serving()
    assert follower.why_not_ready()
    trio.servers[1].control(TransferLeadership())
    pass_ticks(trio)
    assert all(server.is_serving() for server in trio.servers.values())
    assert follower.service.availability.unserved_since_ms is None
