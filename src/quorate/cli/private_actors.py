"""The ACL of ``quorate worker --private``: the named login alone.

``CREATOR_ACL`` would also grant the subject of the client's certificate, which others may share.
"""

from __future__ import annotations

from contextlib import suppress

from quorate.cli.own_digests import own_digests
from quorate.client import CREATOR_ACL, AclEntry, Client, Permission
from quorate.client.actor_host import logger
from quorate.client.errors import NoNode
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
    name = f"{identities['digest']}:"
    own = [each for each in existing if each.scheme == "digest" and each.id.startswith(name)]
    return own or await own_digests(Client(client._engine), client._root + ROOT)  # noqa: SLF001
