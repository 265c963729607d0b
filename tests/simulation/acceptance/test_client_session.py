"""The client's session core on simulated nodes whose power is cut while it writes and watches.

The very same ``SessionCore`` runs below ``quorate.connect``; here time, network and nodes are
virtual, and the nodes are checked as in every simulation.
"""

from collections import Counter

import pytest

from quorate.client.core import in_doubt_writes, requests
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import OutcomeUnknown
from quorate.client.values import EventKind
from quorate.protocol import connection
from quorate.protocol.zookeeper import OpCode
from support.ensemble import SimulatedClient
from support.ensemble_stories import agree, crash_and_restart, run_steps, started
from support.tiers import sweep

WRITES = 120
SEEDS = range(8)


def numbers_below(ensemble, path):
    """The data of a znode's children, in the order of their names, as the nodes have them."""
    agree(ensemble)
    znodes = ensemble.hosts[1].core.service.tree.znodes
    prefix = path.encode() + b"/"
    return [int(znodes[key].data) for key in sorted(znodes) if key.startswith(prefix)]


def disturb(ensemble, step, client):
    """Crash the client's node and the leader in turn; they come back."""
    if step % 150 == 20 and step <= 1_200:
        sockets = client.open_sockets()
        victim = sockets[-1].host.node_id if sockets and step % 300 != 20 else ensemble.leader()
        if victim and ensemble.hosts[victim].alive:
            crash_and_restart(ensemble, victim, 300_000)


def writes_over_crashes(seed, **settings):
    """Sequential creates, several under way at a time, while nodes lose power."""
    ensemble = started(seed)
    client = SimulatedClient(ensemble, **settings)
    client.wait(client.create("/q"))
    asked, session, sockets = [], client.core.session, set()

    def act(step):
        sockets.update(client.open_sockets())
        if len(asked) < WRITES and len(client.core.traffic) < 6:
            asked.append(client.create("/q/n-", b"%d" % len(asked), sequential=True))
        disturb(ensemble, step, client)

    run_steps(ensemble, 1_500, act)
    ensemble.run_until(lambda: len(client.core.traffic) == 0, 60_000_000)
    assert client.core.session == session
    assert len(sockets) > 1
    return ensemble, client, asked


@pytest.mark.parametrize("seed", SEEDS)
def test_zk_3_numbered_writes_survive_every_crash_once_and_in_order(seed):
    """Each create is answered with success, happened once, and in the order of the calls (ZK-3)."""
    ensemble, client, asked = writes_over_crashes(seed)
    assert client.core.traffic.numbering.known
    assert [client.outcomes[request][1] for request in asked] == [None] * len(asked)
    assert numbers_below(ensemble, "/q") == list(range(len(asked)))


@pytest.mark.long
def test_ordinary_writes_are_done_at_most_once_and_say_what_they_know(monkeypatch, pytestconfig):
    """Without numbers (ZooKeeper) no write is doubled, and success and failure are both true."""
    proofs = []

    def spy(request, stat, prove=in_doubt_writes.has_not_happened):
        proofs.append(prove(request, stat))
        return proofs[-1]

    monkeypatch.setattr(in_doubt_writes, "has_not_happened", spy)
    unknown = 0
    seeds = range(3 * len(SEEDS))  # few writes are in doubt
    for seed in sweep(pytestconfig, seeds, lambda: unknown and len(set(proofs)) == 2):  # noqa: B023
        ensemble, client, asked = writes_over_crashes(seed, exactly_once=False)
        times = Counter(numbers_below(ensemble, "/q"))
        for number, request in enumerate(asked):
            _, error = client.outcomes[request]
            if error is None:
                assert times[number] == 1
            else:
                assert isinstance(error, OutcomeUnknown)
                assert times[number] <= 1
                unknown += 1
    assert unknown > 0
    assert set(proofs) == {True, False}


def test_a_service_without_numbered_writes_is_recognised(monkeypatch):
    """One that answers "unimplemented" gets the same writes again as ordinary ones, once each."""
    monkeypatch.delitem(connection._KINDS, int(OpCode.ONCE))
    ensemble = started(1)
    client = SimulatedClient(ensemble)
    asked = [
        client.create("/a"),
        *(client.create("/a/n-", b"%d" % n, sequential=True) for n in range(9)),
    ]
    client.wait(asked[-1])
    assert client.core.traffic.numbering.known is False
    assert [client.outcomes[request][1] for request in asked] == [None] * 10
    assert numbers_below(ensemble, "/a") == list(range(9))


def unexplained(events, changes):
    """Changes without an event of their own, and without a ``MISSED`` in its place."""
    missing, place = [], 0
    for zxid in changes:
        here = [n for n, event in enumerate(events) if event.zxid == zxid]
        if here:
            place = here[0]
            continue
        later = (n for n, event in enumerate(events) if event.zxid > zxid)
        between = events[place : next(later, len(events))]
        if not any(event.kind is EventKind.MISSED for event in between):
            missing.append(zxid)
    return missing


@pytest.mark.long
@pytest.mark.parametrize("recursive", [False, True])
def test_zk_7_watches_lose_nothing_in_silence(recursive, pytestconfig):
    """Over crashes each change is told, or ``MISSED`` stands where it would have been (ZK-7)."""
    gaps = told = 0
    for seed in sweep(pytestconfig, SEEDS, lambda: told > 100 and gaps):  # noqa: B023
        ensemble = started(seed)
        watcher = SimulatedClient(ensemble, "watcher")
        writer = SimulatedClient(ensemble, "writer")
        writer.wait(writer.create("/w"))
        inbox = WatchInbox(b"/w", 0, recursive=recursive)
        watcher.ask(watcher.core.watch(inbox, "/w"))
        inbox.is_armed = True
        asked = []

        def act(step, watcher=watcher, writer=writer, asked=asked, ensemble=ensemble):
            if len(writer.core.traffic) == 0 and step < 1_400:
                asked.append(writer.send(requests.set_data(b"/w", "/w", b"%d" % step, None)))
            disturb(ensemble, step, watcher)

        run_steps(ensemble, 1_800, act)
        writer.wait(asked[-1])
        watcher.ask(requests.sync(b"/", "/"))
        last = watcher.get("/w")
        changes = [writer.outcomes[request][0].mzxid for request in asked]
        events = list(inbox.items)
        assert last.stat.mzxid == changes[-1]
        told += len({event.zxid for event in events} & set(changes))
        gaps += sum(event.kind is EventKind.MISSED for event in events)
        assert unexplained(events, changes) == []
    assert told > 100
    assert gaps > 0
