"""Clusters that tests share, and how to add to the suite in ``behaviour/``.

A test of the suite is written once, for asyncio. It runs with both clients under each
configuration, in a chroot of its own::

    @behaviour()
    async def test_a_lock_excludes(site, ann, bob):
        '''One sentence.'''
        async with ann.lock("/l"):
            await site.move()  # required: here, groups exchange the test's data
            assert await bob.lock("/l").try_acquire() is None

support/behaviour.py has the decorator's options, and support/behaviour_site.py what to use in place
of ``asyncio``. A test of actors takes ``@staged_behaviour()`` from actors/stage.py.

The chroot does not exist at first: a recipe creates it, and so does ``make_parents=True``. The
blocking test runs in a copy of its module, from whose text ``async`` and ``await`` are removed. So
define its coroutines in that module, and pass state in fixtures, never in the module's variables.

To add a configuration, subclass ``Configuration`` in support/configurations.py and name it in
``EVERYWHERE``.

Other tests use the fixtures below, and end each fault that they cause. A test that needs other
settings, or does lasting harm, starts nodes of its own. Each pytest worker starts a cluster at its
first use, and stops it when it has moved on to other tests, because idle nodes cost CPU time.
"""

from pathlib import Path

import pytest

from support.configurations import Clusters
from support.services import SYSTEMS

IDLE_SECONDS = 45
"""In this time an idle node uses about as much CPU time as for its start."""
_SUITE = Path(__file__).with_name("behaviour")
_CLUSTERS = pytest.StashKey[Clusters]()


@pytest.fixture(scope="session")
def clusters(request, tmp_path_factory):
    """The configurations by name. Keep none beyond the end of a test."""
    request.config.stash[_CLUSTERS] = clusters = Clusters(tmp_path_factory.mktemp("shared"))
    yield clusters
    clusters.stop()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item, nextitem):
    try:
        return (yield)
    finally:
        if _CLUSTERS in item.config.stash:
            # Few tests outside the suite need its clusters, and this hook ends with the folder.
            folder = _SUITE if item.path.parent == _SUITE else _SUITE.parent
            stays = nextitem and nextitem.path.is_relative_to(folder)
            item.config.stash[_CLUSTERS].stop(IDLE_SECONDS if stays else 0)


@pytest.fixture
def server(clusters):
    """A ``QuorateServer``, on which the test may use any path."""
    clusters["relayed"].clear()
    return clusters["relayed"].server


@pytest.fixture
def short_log(clusters):
    """In ``usefixtures`` of a test that restarts that server: it replays no earlier test's log."""
    clusters.discard("relayed")


@pytest.fixture
def hosts(clusters):
    """That server, with a chroot that does not exist yet."""
    return clusters["relayed"].hosts(clusters["relayed"].new_root())


@pytest.fixture(params=SYSTEMS)
def ensemble(request, clusters):
    """Three servers of quorate, and then of ZooKeeper."""
    return clusters["plain" if request.param == "quorate" else request.param].ensemble
