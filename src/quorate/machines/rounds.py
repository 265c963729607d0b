"""A machine's rounds in the root group: it reports, reads the plan, and stands for coordinator.

These are procedures of a client's router, so a real machine and a simulated one run the same loop.

Invariant: a plan is written only over the one that it was made from, and only while the znode of
its coordinator's term exists. But any machine replaces the plan that a restored root brings back.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from hashlib import sha256
from typing import Any, Final, NamedTuple

from quorate.client.core import requests
from quorate.client.core.groups import roster
from quorate.client.core.groups.procedure import Context, Pause, Procedure, Role, Send
from quorate.client.core.requests import Multi, Request
from quorate.client.errors import NoAuth, NodeExists, NoNode
from quorate.client.values import CREATOR_ACL, READ_ACL, AclEntry, Stat, Znode
from quorate.errors import QuorateError, RemoteProtocolError, UsageError, WrongDirectory
from quorate.machines.agent import Agent
from quorate.machines.coordinator import Coordinator, objection
from quorate.machines.records import (
    COORDINATOR,
    LIVE,
    PLAN,
    REQUESTS,
    TOP,
    Lead,
    Plan,
    Report,
    Stage,
    Wish,
    decode,
    encode,
)
from quorate.protocol.groups import SUPERVISOR_SCHEME
from quorate.protocol.shards import ROOT_GROUP

ROUND_MS: Final = 250
STEP_TIMEOUT_MS: Final = 2_000
PATIENCE_MS: Final = 10_000
"""Without the root for so long, a machine begins again with all addresses that it knows."""

WISHES_MAX: Final = 100
_USER: Final = "machines"
_ALGORITHMS: Final = (
    "sha1",
    "md5",
    *(f"{kind}{bits}" for kind in ("sha", "sha3_") for bits in (224, 256, 384, 512)),
)


def credentials(secret: bytes) -> tuple[tuple[str, bytes], ...]:
    """Those of a client that may write the records."""
    return (SUPERVISOR_SCHEME, secret), ("digest", f"{_USER}:{_password(secret)}".encode())


def _password(secret: bytes) -> str:
    return sha256(b"machines " + secret).hexdigest()


def _create(path: str, data: bytes, **kind: bool) -> Request[Any]:
    part = requests.create_part(path.encode(), data, (*CREATOR_ACL, *READ_ACL), **kind)
    request = requests.create(part, path.encode(), path)
    request.is_ephemeral = kind.get("ephemeral", False)
    return request


def _ask(context: Context, *asked: Request[Any]) -> Procedure[list[Any]]:
    """The root's answers; None for a znode that is missing."""
    for request in asked:
        request.due_ms = context.now_ms + STEP_TIMEOUT_MS
    answers = yield [Send(ROOT_GROUP, Role.MAIN, request) for request in asked]
    for request, answer in zip(asked, answers, strict=True):
        is_missing = isinstance(answer, NoNode) and request.kind is requests.Kind.READ
        if isinstance(answer, QuorateError) and not is_missing:
            raise answer
    return [None if isinstance(answer, NoNode) else answer for answer in answers]


def _read(make: Callable[[bytes, str], Request[Any]], *paths: str) -> list[Request[Any]]:
    return [make(path.encode(), path) for path in paths]


def _below(context: Context, path: str, count_max: int | None) -> Procedure[dict[str, bytes]]:
    (names,) = yield from _ask(context, *_read(requests.children, path))
    paths = [f"{path}/{name}" for name in (names or [])[:count_max]]
    znodes = yield from _ask(context, *_read(requests.get, *paths))
    return {path: znode.data for path, znode in zip(paths, znodes, strict=True) if znode}


def _reports(context: Context) -> Procedure[dict[str, Report]]:
    found = {}
    for data in (yield from _below(context, LIVE, None)).values():
        with suppress(RemoteProtocolError):
            report = decode(Report, data)
            found[report.machine.id] = report
    return found


class Overview(NamedTuple):
    """All records: the plan, the live machines' reports by id, and the coordinator's id or ""."""

    plan: Plan
    reports: dict[str, Report]
    coordinator: str


def overview(context: Context) -> Procedure[Overview | None]:
    """Read the records; None if these groups are not run by machines."""
    reads = _read(requests.sync, TOP) + _read(requests.get, PLAN, COORDINATOR)
    _, plan, term = yield from _ask(context, *reads)
    if plan is None:
        return None
    coordinator = term.data.decode().partition(" ")[0] if term else ""
    return Overview(decode(Plan, plan.data), (yield from _reports(context)), coordinator)


def submit(context: Context, wish: Wish) -> Procedure[None]:
    """Leave a request for the coordinator, and wait until the plan has it.

    Raises:
        UsageError: it is refused; the message says why.
    """
    if (found := (yield from overview(context))) is None:
        raise UsageError("these groups are not run by `quorate machine`")
    if wish.group not in found.plan.groups and context.shards.has_removed(wish.group):
        return  # the coordinator has followed the shard map already
    if reason := objection(found.plan, found.reports, wish, context.shards):
        raise UsageError(reason)
    (waiting,) = yield from _ask(context, *_read(requests.children, REQUESTS))
    if len(waiting or ()) >= WISHES_MAX:
        raise UsageError(f"{WISHES_MAX} requests wait for a coordinator; see `quorate groups show`")
    request = _create(f"{REQUESTS}/", encode(wish), sequential=True)
    ((path, _),) = yield from _ask(context, request)
    while (yield from _ask(context, *_read(requests.exists, path))) != [None]:
        yield Pause(ROUND_MS)


class Rounds:
    """The rounds of one client, which has the ``credentials``.

    Args:
        say: logs a line; it is called when there is news.

    Attributes:
        coordinator: while this machine has that office.
    """

    def __init__(
        self,
        context: Context,
        agent: Agent,
        secret: bytes,
        rebuild_after_ms: int,
        say: Callable[[str], None],
    ) -> None:
        self._context, self._agent, self._secret, self._say = context, agent, secret, say
        self._rebuild_after_ms = rebuild_after_ms
        self._token = f"{agent.machine.id} {context.rng.randrange(1 << 64):x}".encode()
        self.coordinator: Coordinator | None = None
        self._plan_zxid = self._plan_version = 0
        self._chores: set[str] = set()
        self._failed: set[str] = set()  # chores that this machine has tried in vain
        self._published: dict[int, str] = {}  # to all groups

    def run(self) -> Procedure[None]:
        """Go on until the client closes or the root has been away for long; then use a new client.

        Raises:
            WrongDirectory: the root has the plan of other machines.
        """
        context, said = self._context, ""
        reached_ms = context.now_ms
        while not context.is_closing and context.now_ms - reached_ms < PATIENCE_MS:
            try:
                yield from self._round()
                reached_ms, said = context.now_ms, ""
            except WrongDirectory:
                raise
            except QuorateError as error:
                self.coordinator = None
                if not said and not context.is_closing:
                    self._say(said := f"cannot use the root group: {error}")
            yield Pause(ROUND_MS)

    def _round(self) -> Procedure[None]:
        context, agent = self._context, self._agent
        path = f"{LIVE}/{agent.machine.id}"
        reads = _read(requests.exists, PLAN) + _read(requests.get, path, COORDINATOR)
        stat, own, term, live = yield from _ask(context, *reads, *_read(requests.children, LIVE))
        if stat is None:
            yield from self._lay_out()
            return
        if stat.mzxid != self._plan_zxid:
            yield from self._read_plan()
        report = agent.report()
        data = encode(report)
        if own is None:
            yield from _ask(context, _create(path, data, ephemeral=True))
        elif own.data != data:
            yield from _ask(context, requests.set_data(path.encode(), path, data, None))
        agent.steer(report, context.now_ms)
        agent.relieve(live or (), context.now_ms)
        if term is None:
            with suppress(NodeExists):
                stand = _create(COORDINATOR, self._token, ephemeral=True)
                yield from _ask(context, stand)
        if term is not None and term.data == self._token:
            yield from self._coordinate(term.stat)
        else:
            self.coordinator = None

    def _lay_out(self) -> Procedure[None]:
        """Any founder stores the first plan. A later one is missing only in another root."""
        plan = self._agent.plan
        lead = None if plan is None else self._lead_of_revived_root(plan)
        if plan is not None and lead is not None:
            self._publish_root(plan)
        is_revived = lead is not None and not lead.why_not_serving
        if plan is not None and (not plan.version or is_revived):
            parts = [_create(path, b"") for path in (TOP, LIVE, REQUESTS)]
            with suppress(NodeExists):
                first = _create(PLAN, encode(plan))
                yield from _ask(self._context, Multi([*parts, first]))
        reads = _read(requests.sync, TOP) + _read(requests.exists, PLAN)
        if (yield from _ask(self._context, *reads))[1] is None:
            raise UsageError(
                f"it has no {PLAN}, so nothing is rebuilt. If a client has made {TOP}, delete "
                "that; if the plan was deleted, save a backup and restore it with --restore"
            )

    def _lead_of_revived_root(self, plan: Plan) -> Lead | None:
        """What this machine's replica reports, if it leads a root whose data was written off."""
        if not plan.version or not plan.groups[ROOT_GROUP].restored:
            return None
        own = self._agent.report().replicas.get(ROOT_GROUP)
        return None if own is None else own.lead

    def _publish_root(self, plan: Plan) -> None:
        """Publish the addresses of such a root; there is no coordinator to do it without a plan."""
        known = {number: each.hosts for number, each in self._context.directory.items()}
        right = [number for number in plan.groups if known.get(number) == plan.servers(number)]
        if right and ROOT_GROUP not in right:  # with none, it has the data of other groups
            servers = {ROOT_GROUP: plan.servers(ROOT_GROUP)}
            self._begin("publish the addresses of group 1", self._publish(servers))

    def _read_plan(self) -> Procedure[None]:
        znode: Znode
        reads = _read(requests.get, PLAN) + _read(requests.get_acl, PLAN)
        znode, acl = yield from _ask(self._context, *reads)
        if acl is None or not self._is_by_a_machine(acl.entries):
            raise NoAuth(f"{PLAN} was not written by a machine with this secret; delete it", PLAN)
        stored, own = decode(Plan, znode.data), self._agent.plan
        if own is not None and stored.version < own.groups[ROOT_GROUP].restored:
            yield from self._renew(own, stored, znode.stat)
            yield from self._read_plan()
            return
        self._agent.adopt(stored)
        self._plan_zxid, self._plan_version = znode.stat.mzxid, znode.stat.version

    def _renew(self, own: Plan, stored: Plan, stat: Stat) -> Procedure[None]:
        """Replace the plan of a restored root, and drop its requests, which may be done already."""
        if stored.origin != own.origin:
            raise UsageError(
                "it has the data of other machines (docs/operations/machines.md#a-lost-group)"
            )
        asked = yield from _below(self._context, REQUESTS, WISHES_MAX)
        parts: list[Request[Any]] = [requests.delete(at.encode(), at, None) for at in asked]
        parts.append(requests.set_data(PLAN.encode(), PLAN, encode(own), stat.version))
        yield from _ask(self._context, Multi(parts))

    def _is_by_a_machine(self, entries: Collection[AclEntry]) -> bool:
        """Any client may create a znode below /zookeeper, but only a machine knows these hashes."""
        password = _password(self._secret)
        own = [AclEntry.digest(_USER, password, algorithm=name) for name in _ALGORITHMS]
        return any(entry in entries for entry in own)

    def _coordinate(self, term: Stat) -> Procedure[None]:
        context, plan = self._context, self._agent.plan
        assert plan is not None
        if self.coordinator is None:
            self.coordinator = Coordinator(self._rebuild_after_ms)
        # A node that has lost its group would go on showing the same reports.
        yield from _ask(context, *_read(requests.sync, TOP))
        reports = yield from _reports(context)
        asked, wishes = (yield from _below(context, REQUESTS, WISHES_MAX)), []
        for data in asked.values():
            with suppress(RemoteProtocolError):
                wishes.append(decode(Wish, data))
        new = self.coordinator.step(plan, reports, wishes, context.shards, context.now_ms)
        new.waits += self._stuck(new)
        if new != plan or asked:
            new.version += 1
            parts: list[Request[Any]] = [requests.delete(at.encode(), at, None) for at in asked]
            yield from _ask(context, Multi([*self._write(new, term), *parts]))
            self._agent.adopt(new)
            for line in [line for line in new.waits if line not in plan.waits]:
                self._say(line)
        self._begin_chores(new, self.coordinator)

    def _stuck(self, plan: Plan) -> list[str]:
        """The causes stay in the log, since they may name znodes and any client reads the plan."""
        verbs, name = {Stage.ADDING: "add", Stage.REMOVING: "remove"}, self._agent.machine.name
        self._failed &= {f"{verbs.get(it.stage)} group {n}" for n, it in plan.groups.items()}
        return [f"cannot {each} yet; the log of {name} says why" for each in sorted(self._failed)]

    def _begin_chores(self, plan: Plan, coordinator: Coordinator) -> None:
        """Make the directory and the shard map follow a stored plan. Each step may be repeated."""
        context, servers = self._context, {}
        for number, group in plan.groups.items():
            if group.stage is Stage.ADDING and number not in plan.first_groups:
                adding = roster.add_group(context, number, plan.servers(number), is_reserved=True)
                self._begin(f"add group {number}", adding)
            elif group.stage is Stage.REMOVING:
                self._begin(f"remove group {number}", self._remove(number, coordinator))
            if number in context.shards.groups:
                servers[number] = plan.servers(number)
        known = {number: each.hosts for number, each in context.directory.items()}
        if servers != self._published or not servers.items() <= known.items():
            self._begin("publish the groups' addresses", self._publish(servers))

    def _remove(self, number: int, coordinator: Coordinator) -> Procedure[None]:
        yield from roster.remove_group(self._context, number)
        coordinator.removed.add(number)

    def _publish(self, servers: dict[int, str]) -> Procedure[None]:
        untold = yield from roster.publish(self._context, servers, STEP_TIMEOUT_MS)
        self._published = {} if untold else servers

    def _begin(self, subject: str, chore: Procedure[Any]) -> None:
        def run() -> Procedure[None]:
            try:
                yield from chore
            except QuorateError as error:
                self._say(f"cannot {subject} yet: {error}")
                self._failed.add(subject)
                yield Pause(STEP_TIMEOUT_MS)
            self._chores.remove(subject)

        if subject not in self._chores and not self._context.is_closing:
            self._chores.add(subject)
            self._context.spawn(run())

    def _write(self, plan: Plan, term: Stat) -> list[Request[Any]]:
        return [
            requests.unchanged(COORDINATOR.encode(), COORDINATOR, term.mzxid, term.pzxid),
            requests.set_data(PLAN.encode(), PLAN, encode(plan), self._plan_version),
        ]
