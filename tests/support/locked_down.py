"""An access policy for real nodes: ann and bob are one team, and eve is another."""

import asyncio

import quorate
from quorate.client.core import access
from quorate.protocol.access import ANY_OLDER, Allowance, Grant, Policy
from quorate.protocol.sasl import secrets_of
from quorate.tree.access.rights import ALL
from support.harness import PATIENCE
from support.outsiders import swept


def login(user):
    """For SASL."""
    return user, f"password-of-{user}"


def lock_down(top, servers, **operator):
    """Give ``top`` to the team, with a quota; ``servers`` has the hosts of each group."""
    tops = {"ann": top, "bob": top, "eve": "/teams/b"}
    users = {user: [secrets_of(*login(user))] for user in tops}
    grants = [Grant(path.encode(), "sasl", user, ALL) for user, path in tops.items()]
    policy = Policy(1, True, users, grants, {top.encode(): Allowance(1 << 30, 1_000_000)})
    for hosts in servers:
        with quorate.connect_sync(hosts, **operator) as client:
            for path in tops.values():
                client.ensure(path)
            client._call(access.set_policy(policy, ANY_OLDER), None)


def sweep(links, logins, paths, secrets):
    """A whole sweep, with one session for each login and group. It blocks."""

    async def run():
        outsiders = swept(links, logins, paths, secrets, insider=login("ann"), kinds=[True])
        async with asyncio.timeout(2 * PATIENCE), outsiders:
            pass

    asyncio.run(run())
