"""The access rule: what a policy lets a set of identities do, and where (docs/operations/teams.md).

Once the policy is enabled, a request needs its permission in a grant at or above its path, and also
in the znode's ACL. Grants only add up, so a permission at a path holds in its whole subtree. None
covers ``/zookeeper``, whose ``config`` everybody may read. A grant to read does not cover the
secret of actors, with which its holder could call their commands.
"""

from typing import Final

from quorate.protocol.access import Grant, Policy
from quorate.protocol.actor_layout import SECRET
from quorate.protocol.groups import SUPERVISOR_SCHEME
from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import Permission
from quorate.tree.access.acl import READ, WRITE, Identities, is_named
from quorate.tree.paths import CONFIG, ROOT, SYSTEM

ALL: Final = int(Permission.ALL)
ACTORS_SECRET: Final = SECRET.encode()

LOOK_UP: Final = 32
"""The permission to see whether a znode exists, which clients need above their grants."""


class Rights:
    """The grants of one set of identities.

    Attributes:
        identities: None once they follow from a policy that has been replaced.
        is_unlimited: the rule does not apply.
        grants: the permissions at each granted path.
        readable, writable: ``permits`` gives READ, or every permission, to the paths with these
            prefixes and to their parents. The hottest requests look there first, to save the calls.
            ``ACTORS_SECRET`` is the exception to ``readable``.
    """

    __slots__ = ("grants", "identities", "is_unlimited", "readable", "writable")

    def __init__(
        self, identities: Identities | None, grants: list[Grant], *, is_unlimited: bool = False
    ) -> None:
        self.identities = identities
        self.is_unlimited = is_unlimited
        self.grants: dict[bytes, int] = {}
        for grant in grants:
            self.grants[grant.path] = self.grants.get(grant.path, 0) | grant.permissions
        self.readable = self._prefixes(READ)
        self.writable = self._prefixes(ALL)

    def _prefixes(self, wanted: int) -> tuple[bytes, ...]:
        if self.is_unlimited:
            return (b"",)
        tops = [top for top, granted in self.grants.items() if granted & wanted == wanted]
        return tuple([top + b"/" for top in tops if top != ROOT])

    def withdraw(self) -> None:
        """Make the sessions that still have these rights look theirs up again."""
        self.identities, self.readable, self.writable = None, (), ()

    def permits(self, path: bytes, permission: int) -> bool:
        """The rule: whether they have any of the bits in ``permission`` at this path."""
        if self.is_unlimited:
            return True
        if is_within(path, SYSTEM):
            granted = READ | LOOK_UP if path == CONFIG else LOOK_UP if path == SYSTEM else 0
            return granted & permission != 0
        if permission & READ and path.endswith(ACTORS_SECRET):
            permission = permission & ~READ | WRITE
        for top, granted in self.grants.items():
            if (granted | LOOK_UP) & permission and is_within(path, top):
                return True
            if permission & LOOK_UP and is_within(top, path):
                return True
        return False


UNKNOWN: Final = Rights(None, [])
"""Those of a session until they are looked up."""


def is_operator(identities: Identities) -> bool:
    """Whether they are a superuser's, or show the groups' secret, with which any shard is read."""
    return any(scheme in ("super", SUPERVISOR_SCHEME) for scheme, _ in identities)


def rights_under(policy: Policy, identities: Identities) -> Rights:
    """The rights that a policy gives to these identities."""
    if not policy.is_enabled or is_operator(identities):
        return Rights(identities, [], is_unlimited=True)
    grants = [each for each in policy.grants if is_named(each.scheme, each.id, identities)]
    return Rights(identities, grants)
