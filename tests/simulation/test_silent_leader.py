"""A member that does not campaign stops serving without a leader, as a voter does."""

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.registry import ENGINES
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get
from quorate.service.server import ServerSettings
from support.ensemble import SimulatedEnsemble
from support.virtual_client import Client

SECOND = 1_000_000
LEARNER = 4
EPHEMERAL = 1
every_engine = pytest.mark.parametrize("engine", ENGINES)


def with_a_learner(engine):
    """Three voters and a learner, all serving."""
    ensemble = SimulatedEnsemble(1, nodes=4, settings=ServerSettings(engine_name=engine))
    ensemble._configuration = Configuration.of([1, 2, 3], [LEARNER])
    ensemble.start()
    ensemble.run_until(lambda: all(host.core.is_serving() for host in ensemble.hosts.values()))
    return ensemble


@pytest.mark.sampled
@every_engine
def test_a_learner_that_is_cut_off_drops_its_client_before_the_session_ends(engine):
    """Else the client would hold a lock that another gets. With its links back, it serves again."""
    ensemble = with_a_learner(engine)
    learner = ensemble.hosts[LEARNER].core
    holder = Client(ensemble, LEARNER, timeout_ms=6000)
    holder.ready()
    assert holder.wait(holder.send(create(b"/lock", b"", flags=EPHEMERAL))).error == 0
    tree = ensemble.hosts[ensemble.leader()].core.service.tree

    ensemble.network.isolate(LEARNER)
    while b"/lock" in tree.znodes:
        assert ensemble.world.now_us < 20 * SECOND, "the session ends"
        was_connected = not holder.connection.closed
        if was_connected:
            holder.send(get(OpCode.EXISTS, b"/lock"))  # so that it is not dropped for being idle
        ensemble.world.run(SECOND // 10)
    assert not was_connected
    assert "no leader is known" in learner.why_not_serving()

    ensemble.network.rejoin(LEARNER)
    ensemble.run_until(learner.is_serving, SECOND)


@every_engine
def test_a_learner_names_no_leader_once_the_quorum_is_gone(engine):
    """Nor does it repeat that leader's verdict. It serves again when a leader is elected."""
    ensemble = with_a_learner(engine)
    learner = ensemble.hosts[LEARNER].core
    leader = ensemble.leader()
    ensemble.crash(leader)
    ensemble.crash(leader % 3 + 1)
    ensemble.world.run(2 * SECOND)
    status = learner.status()
    assert (status["serving"], status["leader"], status["tolerates"]) == (False, 0, None)
    ensemble.restart(leader)
    ensemble.run_until(learner.is_serving)
