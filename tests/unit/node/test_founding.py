"""Founders that wait for another one do not keep each other busy."""

import asyncio

from quorate.cluster.addresses import BACKOFF_MS_MAX, Address
from quorate.cluster.founding import Founding
from quorate.node.founding import CALL_SECONDS, _Founder
from quorate.node.security.security import PeerSecurity
from quorate.simulation.model.disk import VirtualDisk
from quorate.storage.identity import NOT_FOUNDED, Identity

FOUNDERS = {node: Address(f"node-{node}", 2281) for node in (1, 2, 3)}


def test_only_a_founder_that_was_missing_ends_the_pause() -> None:
    """Each looks as soon as it is woken: two that wake each other would never rest."""

    async def story() -> None:
        identity = Identity(NOT_FOUNDED, 2, bytes(15) + b"2")
        founder = _Founder(VirtualDisk(), identity, FOUNDERS, PeerSecurity())
        other = Founding(
            node_id=3,
            directory_id=bytes(15) + b"3",
            founders={node: str(address) for node, address in FOUNDERS.items()},
        )
        answer = await founder.answer(other.probe())
        assert answer["state"] == "new"
        assert founder._woken.is_set()
        founder._woken.clear()
        founder._heard = {1: {"words": "no answer"}, 3: other.answer(founder._founding.probe())}
        await founder.answer(other.probe())
        assert not founder._woken.is_set()

    asyncio.run(story())


def test_a_single_founder_listens_longer_than_members_pause_between_dials() -> None:
    """Otherwise a wiped founder can miss its cluster, and found a second one beside it."""
    assert CALL_SECONDS * 1000 > BACKOFF_MS_MAX
