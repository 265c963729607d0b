"""The log is told of members that moved, and of nobody else."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from quorate.cluster.addresses import WORKED_MS_MIN, Address, fingerprint
from quorate.consensus.membership import Configuration
from quorate.node.membership.address_updates import AddressUpdates
from quorate.node.peers.requests import Request

from .fakes import eventually, run, settle
from .test_peers import NOBODY, Host, at, hello, started

SECONDS = WORKED_MS_MIN / 1000


class Server:
    """Node 1 leads."""

    def __init__(self, **page: Any) -> None:
        self.page = {"leader": 1, "change_under_way": "", "configuration_committed": True} | page

    def configuration(self) -> Configuration:
        return Configuration.of((1, 2))

    def health(self) -> dict[str, Any]:
        return self.page


class Story:
    """Node 1 is linked to node 2, and may ask for changes."""

    def __init__(self, one: Host, two: Host, logged: Address) -> None:
        self.one, self.two = one, two
        self.logged = {1: at(one.port), 2: logged, 3: Address("10.0.0.3", 1)}
        self.asked: list[Request] = []
        self.status_pages = 0
        two.network._answer = self.show_status

    async def show_status(self, _: Request) -> Request:
        self.status_pages += 1
        return {"code": 200}

    async def answer(self, request: Request) -> Request:
        self.asked.append(request)
        return {"code": 202}

    async def look(self, server: Server, standing_seconds: float = SECONDS) -> AddressUpdates:
        """Look once, as if the link had stood for so long."""
        (link,) = self.one.network.table.members_linked()
        link.established_seconds = asyncio.get_running_loop().time() - standing_seconds
        updates = AddressUpdates(
            own=hello(1),
            server=server,
            links=self.one.network.table.members_linked,
            logged=lambda: self.logged,
            answer=self.answer,
        )
        updates.start()
        if updates._task is not None:
            await updates._task
        updates.stop()
        return updates


@contextlib.asynccontextmanager
async def linked() -> AsyncIterator[Story]:
    """Node 2 began with an address in its log where nobody listens."""
    began_with = fingerprint(str(NOBODY))
    async with started(hello(1)) as one, started(hello(2, began_with=began_with)) as two:
        one.network.table.set_members({2: at(two.port)})
        await eventually(lambda: one.network.linked() == [2])
        yield Story(one, two, NOBODY)
        await settle()


def test_a_member_that_moved_is_written_down(caplog: pytest.LogCaptureFixture) -> None:
    """By the existing change of addresses, and with a line that names both."""

    async def story() -> None:
        async with linked() as tale:
            await tale.look(Server(), SECONDS / 2)
            assert tale.asked == []
            await tale.look(Server())
            there = str(at(tale.two.port))
            assert tale.asked == [{"ask": "change", "change": {"addresses": {"2": there}}}]

    caplog.set_level("INFO")
    run(story)
    assert f"moved from {NOBODY}" in caplog.text


def test_a_member_that_answers_at_both_addresses_stays_in_the_log_as_it_is() -> None:
    """A name is not replaced by what it stands for; and it is not asked again and again."""

    async def story() -> None:
        async with linked() as tale:
            tale.logged[2] = Address("localhost", tale.two.port)
            (link,) = tale.one.network.table.members_linked()
            link.hello = link.hello._replace(began_with=fingerprint(str(tale.logged[2])))
            updates = await tale.look(Server())
            assert (tale.asked, tale.status_pages) == ([], 1)
            updates.start()
            assert updates._task is None or updates._task.done()
            updates.stop()
            assert tale.status_pages == 1

    run(story)


def test_never_in_the_middle_of_another_change_and_the_leader_comes_first() -> None:
    """A node that does not lead waits longer: the leader may see it, too."""

    async def story() -> None:
        async with linked() as tale:
            for page in (
                {"change_under_way": "add voter 4"},
                {"configuration_committed": False},
                {"leader": 0},
                {"leader": 2},
            ):
                await tale.look(Server(**page))
                assert tale.asked == []
            await tale.look(Server(leader=2), SECONDS + 5)
            assert len(tale.asked) == 1

    run(story)
