"""Clients without a grant send every request at a team's znodes, and judge what they are told."""

from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import product

from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.shards import LAYOUT_EVENT
from quorate.protocol.zookeeper import WRITES, ErrorCode, OpCode, decode_event
from support.every_request import WRAPPERS, Scene, probes
from support.wire_sessions import WireSession

Op = OpCode
MISSING = b"/teams/nobody/missing"
VISIBLE = (b"/", b"/teams", b"/zookeeper", b"/zookeeper/config")
"""Other teams may know that these exist."""
_KNOWN = (*VISIBLE, b"/zookeeper/quota")  # every tree has it

_WITH_RESULTS = set(WRAPPERS) - {Op.ONCE, Op.IN_VIEW}
OF_SESSION = {Op.SYNC, Op.SET_WATCHES, Op.SET_WATCHES2, Op.GET_EPHEMERALS, Op.CLAIM}
"""These may succeed at any path, if their answer is the same for all."""
_FOR_ALL = {Op.PING, Op.WHO_AM_I, Op.AUTH, Op.SASL, Op.NEGOTIATE, Op.PENDING, Op.MOVES}
_FOR_TEAMS = {Op.CUT, Op.TURN, Op.END_TURN, Op.MAP}


def error_of(probe, reply):
    """That of the request, or else of its only part."""
    if not reply.error and _WITH_RESULTS & {*probe.opcodes} and reply.body[:4] == INT.pack(-1):
        return ErrorCode(INT.unpack_from(reply.body, 9)[0])
    return ErrorCode(reply.error)


def lasting(stat):
    """A Stat without what a holder changes when it renews its lease, with the same data."""
    return stat._replace(mzxid=0, mtime=0, version=0) if stat.ephemeral_owner > 0 else stat


class Outsider:
    """A session that must get nothing.

    Attributes:
        findings: where each kind of breach was first seen.
    """

    def __init__(self, wire, scene, *, has_grant):
        self.wire, self.findings = wire, {}
        self._scene, self._has_grant = scene._replace(session=wire.id), has_grant

    async def answers(self, path):
        """Send every request at a path; return each with its reply."""
        # A team may run a transaction without parts, which is its own entry in the ledger.
        unsent = {Op.CLOSE_SESSION} | ({Op.PREPARE, Op.DECIDE} if self._has_grant else set())
        asked = [it for it in probes(path, self._scene) if it.opcodes[-1] not in unsent]
        asked.sort(key=lambda probe: probe.opcodes[0] not in WRITES)  # the writes share an entry
        try:
            return list(zip(asked, await self.wire.ask(asked), strict=True))
        except EOFError:
            raise AssertionError(f"outsiders got through: a request waits at {path}") from None

    async def sweep(self, paths):
        """Each request is refused, in the same way as for a path that nobody has."""
        usual = await self.answers(MISSING)
        for path in paths:
            for (probe, reply), (_, other) in zip(await self.answers(path), usual, strict=True):
                error, opcode = error_of(probe, reply), probe.opcodes[-1]
                is_public = path in VISIBLE and _may_show(probe, path)
                if not (error or is_public or opcode in OF_SESSION):
                    self.findings.setdefault(f"{probe} succeeds", path)
                if path not in _KNOWN and opcode is not Op.SYNC and reply[2:] != other[2:]:
                    self.findings.setdefault(f"{probe} tells it from a missing path", (path, error))
        # A finish of an unknown transaction does nothing, and succeeds.
        allowed = _FOR_ALL | {Op.FINISH} | (_FOR_TEAMS if self._has_grant else set())
        for probe, reply in await self.answers(None):
            if not error_of(probe, reply) and probe.opcodes[-1] not in allowed:
                self.findings.setdefault(f"{probe} succeeds", None)
            # The ACL of the members would hide a missing check, but it is consulted last.
            if probe.opcodes == (Op.RECONFIG,) and reply.error == ErrorCode.BAD_VERSION:
                self.findings.setdefault(f"{probe} is examined", None)

    async def leave(self, secrets):
        """Await the events that are due, and search all that was heard for these bytes."""
        try:
            await self.wire.call(Op.SYNC, encode_buffer(b"/"))
            await self.wire.call(Op.CLOSE_SESSION)
        except EOFError:
            self.findings["a change of the team's ends the connection"] = None
        for kind, path, _ in map(decode_event, self.wire.events):
            if kind != LAYOUT_EVENT and path != b"/zookeeper/config":
                self.findings.setdefault(f"an event of type {kind}", path)
        for cause, frame in self.wire.heard:
            is_echo = cause[:2] == ((Op.SYNC,), frame[20:])
            if not is_echo and any(secret in frame for secret in secrets):
                self.findings.setdefault(f"{cause} shows a secret", frame[:200])


def _may_show(probe, path):
    opcode = probe.opcodes[-1]
    if path == b"/zookeeper/config":
        return opcode not in WRITES
    return opcode in (Op.EXISTS, Op.REMOVE_WATCHES) or (opcode, probe.variant) == (Op.LIST, 1)


@asynccontextmanager
async def swept(links, logins, paths, secrets, *, insider=None, scene=None, kinds=(True, False)):
    """Sweep, and keep the watches until the block ends. Then fail if anything was found.

    Args:
        links: by group, a function that opens a link to one of its nodes.
        logins: of the outsiders, each with whether it has a grant elsewhere; None for no login.
        paths: the znodes of the team and of the system.
        secrets: parts of the team's names and values.
        insider: the login that opens a view for them; without one, the nodes are read-only.
        scene: what else they know.
        kinds: for each session of a login, whether it is that of quorate's own client.

    Yields:
        Counts.
    """
    async with AsyncExitStack() as stack:

        async def connect(group, login, **options):
            link = await stack.enter_async_context(links[group]())
            return await WireSession(*link).open(login, is_read_only=not insider, **options)

        outsiders = {}
        for group, login, is_own in product(links, logins, kinds):
            known = (scene or Scene())._replace(group=group)
            if insider:  # each gets a new view, since an unread one expires
                wire = await connect(group, insider)
                known = known._replace(view=await wire.open_view())
                await wire.call(Op.CLOSE_SESSION)
            wire = await connect(group, login, is_own=is_own)
            outsider = Outsider(wire, known, has_grant=logins[login])
            outsiders[group, login, is_own] = outsider
            await outsider.sweep([path.encode() for path in paths])
            _judge(outsiders)
            for each in outsiders.values():
                await each.wire.call(Op.PING)
        answers = sum(len(each.wire.heard) for each in outsiders.values())
        yield Counter(znodes=len(paths), sessions=len(outsiders), answers=answers)
        for each in outsiders.values():
            await each.leave(secrets)
        _judge(outsiders)


def _judge(outsiders):
    lines = {
        finding: f"{finding}: {place} (group {group}, {login[0] if login else 'no login'})"
        for (group, login, _), each in outsiders.items()
        for finding, place in each.findings.items()
    }
    assert not lines, "\n".join(["outsiders got through:", *lines.values()])
