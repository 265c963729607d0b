"""Random programs get the same answers from one cluster, and from groups whose shards keep moving.

docs/reference/guarantees.md lists what may differ. A program runs on the groups first, and the
single cluster leaves out the calls that they refuse for a listed reason. For more seeds::

    QUORATE_TEST_SEEDS=1000 pytest -n auto tests/simulation/client/test_same_answers.py
"""

import asyncio
import inspect
import os
import random
import sys
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import NamedTuple

import pytest

import quorate
from quorate.client import client as client_module
from quorate.client.core.groups import messages
from quorate.client.recipes.members import Membership
from quorate.client.recipes.merging import Replica
from quorate.lab.simulation.workloads.actors.connections import TcpStack
from quorate.objects.classes import register
from quorate.objects.shipped import Queue
from quorate.protocol.actor_layout import ROOT
from quorate.protocol.groups import SPREAD
from quorate.tree.state import check_state
from simulation.actors.stage import SimulatedStage
from simulation.client import random_programs
from simulation.client.random_programs import (
    MISSED,
    MIX,
    RECIPES,
    STEPS,
    Program,
    Tally,
    data_path,
    plain,
)
from support.virtual_time import SimulatedCluster, in_virtual_time

pytestmark = pytest.mark.long

SEEDS = range(int(os.environ.get("QUORATE_TEST_SEEDS", "20")))
LISTED = (
    "its parent is spread",
    "no transaction or cache can delete it",
    "cannot create an ephemeral znode",
)
REFUSED = "refused as listed"
OTHER_TOPS = ("/r", *(f"/r/{name}" for name in RECIPES), "/__caches__", f"{ROOT}/Tally")


class Failure(NamedTuple):
    kind: str
    part: int | None


class Run:
    """One program on one service.

    Attributes:
        answers: the name and the answer of each call, in the order in which they began.
    """

    def __init__(self, seed, steps, groups, earlier=()):
        self.answers, self._earlier, self._seed = [], earlier, seed
        settings = {"objects": (register(Queue),), "reap_interval_ms": 300}
        nodes = 3 if groups > 1 and seed % 4 == 3 else 1
        self.cluster = cluster = SimulatedCluster(groups=groups, nodes=nodes, seed=seed, **settings)
        TcpStack(cluster.loop, cluster.world, cluster.world.rng("workers"), {})
        cluster.run(partial(self._play, steps), limit_seconds=300)

    async def _play(self, steps):
        async with AsyncExitStack() as stack:
            stage = SimulatedStage(self.cluster, stack)
            ann, bob, operator = [await stage.connect() for _ in range(3)]
            program = Program(ann, bob, self._record)
            await program.begin()
            await stage.worker(Tally)
            moving = asyncio.create_task(self._keep_moving(operator))
            for number, step in enumerate(steps):
                await program.take(step, f"{self._seed} {number}")
            await bob.close()
            await ann.sync()
            await self._record("the tree", partial(whole_tree, ann))
            moving.cancel()
            with suppress(asyncio.CancelledError):
                await moving
            self.changes = (await ann.groups()).version
            for group in self.cluster.groups:
                check_state(self.cluster.tree(group).state)

    async def _record(self, name, call):
        at, entry = len(self.answers), [name, REFUSED]
        self.answers.append(entry)
        if entry in self._earlier[at : at + 1]:
            return
        try:
            entry[1] = plain(await call())
        except quorate.QuorateError as error:
            if not self._earlier and is_listed(name, error, self.answers[at - 1][1]):
                return
            entry[1] = Failure(type(error).__name__, getattr(error, "part", None))
            print(at, name, error)  # shown if the test fails
        if [name, MISSED] in self._earlier[at : at + 1]:
            entry[1] = MISSED

    async def _keep_moving(self, operator):
        """Place, move, spread and undo; unlike the public calls, this creates no missing path."""
        rng = random.Random(self._seed)
        await operator.authenticate("digest", "ann:secret")
        while len(self.cluster.groups) > 1:
            path = data_path(rng) if rng.random() < 0.6 else rng.choice(OTHER_TOPS)
            group, owner = rng.randint(1, 3), await operator.group_of(path)
            name, *target = rng.choice(
                (
                    ("place", group),
                    ("move", group),
                    ("spread", SPREAD),
                    ("move", group, bytes(sorted(rng.sample(range(256), 128)))),
                    ("move", owner, bytes(range(256))),
                )
            )
            request = messages.reshard(f"{operator._root}{path}".encode(), path, *target)
            request.name = name
            with suppress(quorate.Refused, quorate.UsageError):
                await operator._call(request, None)
            await asyncio.sleep(rng.choice((0, 0, 0.1)))


def is_listed(name, error, previous):
    """Whether groups may refuse a call so. ``count`` follows ``descendants`` of the same path."""
    if name.startswith("count") and isinstance(error, quorate.NoAuth):
        return previous == Failure("NoAuth", None)
    return isinstance(error, quorate.UsageError) and any(each in str(error) for each in LISTED)


async def whole_tree(client):
    paths = await client.descendants("/d")
    return {path: (await client.get(path), await client.get_acl(path)) for path in paths}


@pytest.mark.parametrize("seed", SEEDS)
def test_groups_answer_as_one_cluster_does(seed):
    """The map changes between the steps and during them."""
    steps = random.Random(seed).choices(MIX, k=120)
    groups = Run(seed, steps, 3)
    single = Run(seed, steps, 1, groups.answers)
    for at, (found, expected) in enumerate(zip(groups.answers, single.answers, strict=False)):
        assert found == expected, f"call {at}: {found} on groups, {expected} on one cluster"
    assert len(groups.answers) == len(single.answers)
    assert groups.changes >= 10


@in_virtual_time(groups=2)
async def test_a_write_in_any_group_shows_that_writes_are_applied_once(cluster, client):
    """Few seeds have a client that has written only outside its first group."""
    await client.place("/b", group=2)
    async with cluster.connect() as writer:
        await writer.set("/b", b"")
        assert writer.exactly_once is True


CLASSES = (
    "Client Barrier Cache Changes Counter Election Hold Job Lock Members Setting Snapshot States "
    "Transaction Watch"
)
LEFT_OUT = {
    "Client.open": "the run calls it before the first step",
    "Client.close": "the run calls it before it reads the tree",
    "Client.server": "the services have different addresses",
    "Client.session": "it describes the session in the first group",
    "Client.hangup_timeout_ms": "the same",
    "Replica.disown": "it is for forks, and sends nothing",
}


def test_the_programs_use_every_public_method():
    """A new one needs a step, or a reason to be left out."""
    called = set()

    def note(frame, event, _):
        if event == "call" and frame.f_back.f_code.co_filename == random_programs.__file__:
            name = frame.f_code.co_qualname
            is_wrapper = name.startswith("one_write.")
            called.add(frame.f_locals["call"].__qualname__ if is_wrapper else name)

    sys.setprofile(note)
    try:
        run = Run(0, STEPS * 6, 1)
    finally:
        sys.setprofile(None)
    public = {
        f"{kind.__name__}.{name}"
        for kind in (*(getattr(client_module, it) for it in CLASSES.split()), Membership, Replica)
        for name, member in vars(kind).items()
        if name[0] != "_" and (inspect.isfunction(member) or isinstance(member, property))
    }
    assert public - called == set(LEFT_OUT)
    succeeded = {name.split()[0] for name, answer in run.answers if not isinstance(answer, Failure)}
    assert succeeded >= {step.__name__ for step in STEPS}
