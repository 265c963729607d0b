"""Two teams and an operator on a simulated cluster, and the means to change its access policy.

The teams log in with ``digest``, which needs no users::

    @in_virtual_time(**WITH_OPERATOR)
    async def test_something(cluster):
        async with two_teams(cluster) as (ops, a, b):
            ...
"""

from base64 import b64encode
from contextlib import AsyncExitStack, asynccontextmanager
from hashlib import sha1

from quorate.client.core import access
from quorate.protocol.access import ANY_OLDER, Grant
from quorate.tree.access.rights import ALL


def login(name):
    """For ``auth=``."""
    return name, f"pw-{name}"


def digest_id(name):
    """The id that this login proves."""
    hashed = sha1(":".join(login(name)).encode(), usedforsecurity=False)
    return f"{name}:{b64encode(hashed.digest()).decode()}"


WITH_OPERATOR = {"super_digest": digest_id("ops")}


def grant(path, name, permissions=ALL):
    """A grant to the login of this name."""
    return Grant(path.encode(), "digest", digest_id(name), permissions)


async def set_policy(cluster, *, groups=None, **fields):
    """Replace these fields of the policy, in all groups or in those named."""
    policy = max(cluster.tree(group).state.gate.policy for group in groups or cluster.groups)
    policy = policy._replace(version=policy.version + 1, **fields)
    for group in groups or cluster.groups:
        async with cluster.connect(cluster.hosts(group), auth=login("ops")) as ops:
            await ops._call(access.set_policy(policy, ANY_OLDER), None)


@asynccontextmanager
async def two_teams(cluster, **options):
    """Give ``/a`` to ``a`` and ``/b`` to ``b``; yield the clients of ``ops``, ``a`` and ``b``."""
    async with AsyncExitStack() as stack:
        ops = await stack.enter_async_context(cluster.connect(auth=login("ops")))
        await ops.ensure("/a")
        await ops.ensure("/b")
        await set_policy(cluster, is_enabled=True, grants=[grant("/a", "a"), grant("/b", "b")])
        a = await stack.enter_async_context(cluster.connect(auth=login("a"), **options))
        b = await stack.enter_async_context(cluster.connect(auth=login("b"), **options))
        yield ops, a, b
