"""The access rule, as the clients of two teams see it."""

import pytest

import quorate
from support.teams import WITH_OPERATOR, two_teams
from support.virtual_time import in_virtual_time


@in_virtual_time(nodes=3, groups=2, **WITH_OPERATOR)
async def test_a_grant_covers_what_existed_before(cluster, client):
    """Another team, and a client without a login, cannot even tell which znodes exist."""
    await client.create("/a/old", b"secret", make_parents=True)
    async with two_teams(cluster) as (_, a, b), a.lock("/a/locks/one"):
        assert (await a.get("/a/old")).data == b"secret"
        for path in ("/a/old", "/a/missing"):
            with pytest.raises(quorate.NoAuth):
                await b.get(path)
        async with cluster.connect() as stranger:
            with pytest.raises(quorate.NoAuth):
                await stranger.exists("/a")
