"""Users of the access policy log in, and whoever leaves loses its access and its locks."""

from quorate import Sasl
from quorate.client.core import access
from quorate.protocol.sasl import secrets_of
from support.teams import WITH_OPERATOR, login, set_policy
from support.virtual_time import in_virtual_time


def users(**passwords):
    return {name: [secrets_of(name, it) for it in each.split()] for name, each in passwords.items()}


@in_virtual_time(**WITH_OPERATOR)
async def test_either_password_logs_in_and_operators_see_which(cluster):
    """The list of sessions has names and ephemerals, and ends with an empty page."""
    await set_policy(cluster, users=users(ann="old new"))
    async with (
        cluster.connect(auth=Sasl("ann", "old")) as old,
        cluster.connect(auth=Sasl("ann", "new")),
        cluster.connect(auth=login("ops")) as ops,
    ):
        await old.create("/e", ephemeral=True)
        rows = await ops._call(access.sessions(0), None)
        assert [(it.identities[1:], it.uses_old_password, it.ephemerals) for it in rows[:2]] == [
            ((("sasl", "ann"),), True, [b"/e"]),
            ((("sasl", "ann"),), False, []),
        ]
        assert await ops._call(access.sessions(rows[-1].session_id), None) == []
