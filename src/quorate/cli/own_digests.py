"""Names a client's ``digest`` login in an ACL, without the certificate that others may share."""

from __future__ import annotations

import posixpath
from contextlib import suppress

from quorate.client import CREATOR_ACL, AclEntry, Client, NoAuth


async def own_digests(client: Client, parent: str) -> list[AclEntry]:
    """Have the nodes expand ``CREATOR_ACL``, since only they know their ``digest_algorithm``.

    That takes an ephemeral znode below ``parent``, or below the nearest ancestor that exists.
    """
    while not await client.exists(parent):
        parent = posixpath.dirname(parent)
    path = posixpath.join(parent, ".login-")
    path = await client.create(path, acl=CREATOR_ACL, ephemeral=True, sequential=True)
    entries = (await client.get_acl(path)).entries
    with suppress(NoAuth):  # it ends with the session
        await client.delete(path)
    return [each for each in entries if each.scheme == "digest"]
