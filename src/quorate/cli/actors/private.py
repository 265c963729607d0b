"""The ACL of ``quorate worker --private``: the named login alone.

``CREATOR_ACL`` would also grant the subject of the client's certificate, which others may share.
"""

import posixpath
from contextlib import suppress

from quorate.client import CREATOR_ACL, AclEntry, Client, Permission
from quorate.client.actors.host import logger
from quorate.client.errors import NoAuth, NoNode
from quorate.protocol.actor_layout import ROOT


async def private_acl(client: Client) -> list[AclEntry]:
    """The ACL for the login of an open client. Warn if ``/actors`` grants its certificate."""
    identities = dict(await client.whoami())
    existing: list[AclEntry] = []
    with suppress(NoNode):
        existing += (await client.get_acl(ROOT)).entries
    if any(each.scheme == "x509" and each.id == identities.get("x509") for each in existing):
        logger.warning(
            "%s is not private: it admits every client with the certificate %s; "
            "change that with `quorate shell chacl -r`",
            ROOT,
            identities["x509"],
        )
    if "sasl" in identities:
        return [AclEntry(Permission.ALL, "sasl", identities["sasl"])]
    if "x509" not in identities:
        return list(CREATOR_ACL)
    own = [each for each in existing if each.id.startswith(f"{identities['digest']}:")]
    return [each for each in own or await _creator_entries(client) if each.scheme == "digest"]


async def _creator_entries(client: Client) -> list[AclEntry]:
    """Have the nodes expand ``CREATOR_ACL``, since only they know their ``digest_algorithm``."""
    whole, parent = Client(client._engine), client._root + ROOT  # noqa: SLF001
    while not await whole.exists(parent):
        parent = posixpath.dirname(parent)
    prefix = posixpath.join(parent, ".login-")
    path = await whole.create(prefix, acl=CREATOR_ACL, ephemeral=True, sequential=True)
    entries, stat = await whole.get_acl(path)
    with suppress(NoAuth):  # it ends with the session
        await whole.delete(path)
    if stat.aversion or stat.czxid != path.stat.czxid:
        raise NoAuth(f"another client has changed {path}, which was to show this login; try again")
    return list(entries)
