"""ZooKeeper's ``reconfig``: relays it to the leader, which reads it as a ``Change``.

Clients send server lines with addresses and roles; a ``Change`` lists differences. A participant is
a voter, an observer a learner. Lines that already hold and removals of non-members are ignored. A
wildcard address (0.0.0.0) is not stored: peers learn the member's address when it dials them.
"""

from collections.abc import Callable
from typing import NamedTuple

from quorate.cluster.addresses import parse_address
from quorate.cluster.steps import Handler, Message, Task, now, sleep
from quorate.consensus.configuration import Configuration
from quorate.consensus.member_change import Change, MemberRole, NewMember
from quorate.errors import SettingsError, UsageError
from quorate.protocol.members_text import ServerLine, parse_servers
from quorate.protocol.zookeeper import ErrorCode
from quorate.service.controls import Control, ReconfigDone
from quorate.service.reconfigurations import ReconfigRequest, parse_ids

_PATIENCE_SECONDS = 10.0
_PAUSE_SECONDS = 0.05


class Reconfiguration(NamedTuple):
    """A parsed ``reconfig`` request.

    Attributes:
        lines: members to add or change, or all members.
        leaving: ids of members to remove.
        is_complete: remove every member that is not in ``lines``.
        version: index of the configuration that must be in force; -1: any.
    """

    lines: tuple[ServerLine, ...]
    leaving: tuple[int, ...]
    is_complete: bool
    version: int

    def change(self, current: Configuration) -> Change:
        """The difference from the current configuration; may be empty."""
        named = {line.node_id for line in self.lines}
        leaving = set(current.members) if self.is_complete else set(self.leaving)
        addresses = {line.node_id: _dialled(line) for line in self.lines}
        known = [line for line in self.lines if line.node_id in current.members]
        return Change(
            add=tuple(
                NewMember(
                    line.node_id,
                    MemberRole.LEARNER if line.is_observer else MemberRole.VOTER,
                    addresses[line.node_id],
                )
                for line in self.lines
                if line.node_id not in current.members
            ),
            remove=tuple(sorted(leaving - named & set(current.members))),
            promote=_ids(known, current.learners, is_observer=False),
            demote=_ids(known, current.voters, is_observer=True),
            addresses=tuple(
                (line.node_id, addresses[line.node_id])
                for line in known
                if addresses[line.node_id] not in ("", current.address(line.node_id))
            ),
        )


def relay_reconfig(
    request: ReconfigRequest, ask_leader: Handler, control: Callable[[Control], None]
) -> Task[None]:
    """Bring a request to the leader, and its outcome to the server, even if this is cancelled.

    Without a leader (503) nothing was submitted, so the request is retried for some seconds.
    """
    code, version = None, 0
    try:
        deadline = (yield from now()) + _PATIENCE_SECONDS
        while True:
            answer = yield from ask_leader(request_of(request))
            if answer["code"] != 503 or (yield from now()) > deadline:
                break
            yield from sleep(_PAUSE_SECONDS)
        code, version = outcome_of(answer), int(answer.get("index", 0))
    finally:
        control(ReconfigDone(request.token, code, version))


def request_of(request: ReconfigRequest) -> Message:
    """A client's reconfiguration as a request to the leader."""
    return {
        "ask": "reconfigure",
        "joining": request.joining,
        "leaving": request.leaving,
        "members": request.members,
        "version": request.version,
        "by": request.by,
    }


def read_request(request: Message) -> Reconfiguration:
    """The inverse of ``request_of``.

    Raises:
        SettingsError: it is malformed.
    """
    joining, leaving, members = (request.get(key, "") for key in ("joining", "leaving", "members"))
    version = request.get("version", -1)
    if not all(isinstance(text, str) for text in (joining, leaving, members)):
        raise SettingsError("joining, leaving and members must be strings")
    if not isinstance(version, int) or isinstance(version, bool):
        raise SettingsError("the version of a reconfiguration is a number")
    try:
        if members:
            return Reconfiguration(parse_servers(members), (), True, version)
        return Reconfiguration(parse_servers(joining), parse_ids(leaving), False, version)
    except UsageError as error:
        raise SettingsError(str(error)) from None


def outcome_of(answer: Message) -> ErrorCode | None:
    """Map the leader's answer to an error code; None if the outcome is unknown."""
    match answer["code"]:
        case 200:
            return ErrorCode.OK
        case 412:
            return ErrorCode.BAD_VERSION
        case 409 if answer.get("given_up"):  # the new members could not follow
            return ErrorCode.NEW_CONFIG_NO_QUORUM
        case 409 if answer.get("retry"):
            return ErrorCode.RECONFIG_IN_PROGRESS
        case 400 | 409:
            return ErrorCode.BAD_ARGUMENTS
    return None


def _dialled(line: ServerLine) -> str:
    address = parse_address(line.address)
    return "" if address.is_wildcard else str(address)


def _ids(lines: list[ServerLine], among: tuple[int, ...], *, is_observer: bool) -> tuple[int, ...]:
    return tuple(
        line.node_id for line in lines if line.node_id in among and line.is_observer is is_observer
    )
