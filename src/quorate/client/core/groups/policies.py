"""How supervisors give groups the newest access policy.

A group takes only a higher version than its own, so any number of these may run at once.

See docs/internals/groups-protocol.md#the-access-policy.
"""

from collections.abc import Collection, Mapping
from typing import Final

from quorate.client.core import access
from quorate.client.core.groups.procedure import (
    Context,
    Procedure,
    Role,
    Send,
    ask,
    raise_if_failed,
)
from quorate.client.errors import BadVersion
from quorate.protocol.access import ANY_OLDER
from quorate.protocol.reconciling import GroupReport

STEP_MS: Final = 3_000


def copy(context: Context, source: int, targets: Collection[int], role: Role) -> Procedure[None]:
    """Return once no target has an older policy than this session sees in the source."""
    request = access.get_policy()
    request.due_ms = context.now_ms + STEP_MS
    policy = yield from ask(source, role, request)
    if not policy.version:
        return
    sends = [Send(group, role, access.set_policy(policy, ANY_OLDER)) for group in targets]
    for send in sends:
        send.request.due_ms = context.now_ms + STEP_MS
    for group, answer in zip(targets, (yield sends), strict=True):
        if not isinstance(answer, BadVersion):
            raise_if_failed(group, answer)


def spread(context: Context, reports: Mapping[int, GroupReport]) -> Procedure[None]:
    """Give all these groups the newest policy that any of them has reported."""
    versions = {group: each.policy_version for group, each in reports.items()}
    source = max(versions, key=versions.__getitem__)
    if behind := [group for group in versions if versions[group] < versions[source]]:
        yield from copy(context, source, behind, Role.CHECK)
