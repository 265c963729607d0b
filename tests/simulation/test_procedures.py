"""The client's procedures and the supervisors against real services, in virtual time."""

import pytest

from quorate.client.core import requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.groups import commit, messages
from quorate.client.core.groups.supervisor import Supervisor
from quorate.client.core.requests import Multi
from quorate.client.errors import BadVersion, Conflict, NoAuth, NoNode
from quorate.client.values import OPEN_ACL, READ_ACL
from quorate.errors import OutcomeUnknown, QuorateError, UsageError
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.simulation.workloads.groups.namespace import SECRET
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.protocol.groups import SPREAD, SUPERVISOR_SCHEME, TRANSACTION_AGE_MS_MAX
from quorate.tree.groups import listings

QUOTA = ("/zookeeper/quota/p", "/zookeeper/quota/p/zookeeper_limits")
SCENARIO = "quorate scenario 1\nseed 1\nworkload groups\ngroups 3\nnodes 1\nduration 600s\n"


class Bare(GroupsWorkload):
    """Nodes and supervisors, without the workload's programs."""

    def _set_up(self, program):
        pass

    def _on_settled(self, subject, result):
        self.settled.append(result)


class Groups:
    """Three groups; ``/gN`` is with group N, and ``/s`` is spread."""

    def __init__(self):
        self.workload = Bare()
        self.workload.settled = []
        self.run = Run(parse_scenario(SCENARIO, "test"), workload=self.workload)
        for cluster in self.run.clusters:
            cluster.start()
        self.client = self.connect("client")
        for path, group in (("/g1", 1), ("/g2", 2), ("/g3", 3), ("/s", SPREAD)):
            self.call(create(path))
            self.call(messages.reshard(path.encode(), path, group))
        self.until(self.is_clean)

    def connect(self, name, **settings):
        space = self.workload._space
        route = Route("10.1.0.9", self.run.world.rng(name))
        return ClientProcess(
            name, SessionSettings(space.endpoints[1], **settings), space.sockets, route
        )

    def start(self, request, client=None):
        """Returns a list that gets the value or the error."""
        client, outcome = client or self.client, []

        async def call():
            try:
                outcome.append(await client.engine.call(request))
            except QuorateError as error:
                outcome.append(error)

        client.spawn(call)
        return outcome

    def until(self, condition):
        end_us = self.run.world.now_us + 60_000_000
        while not condition():
            assert self.run.world.now_us < end_us
            self.run.world.run(1_000)

    def all(self, calls):
        outcomes = [self.start(request) for request in calls]
        self.until(lambda: all(outcomes))
        return [value for (value,) in outcomes]

    def call(self, request):
        (value,) = self.all([request])
        if isinstance(value, Exception):
            raise value
        return value

    def group(self, number):
        return self.run.clusters[number - 1].hosts[1].core.service.tree.state.group

    def is_clean(self):
        ledgers = [self.group(number).ledger for number in (1, 2, 3)]
        return not any(ledger.prepared or ledger.committed for ledger in ledgers)

    def versions(self, *paths):
        return [self.call(requests.exists(path.encode(), path)).version for path in paths]


@pytest.fixture
def groups():
    groups = Groups()
    yield groups
    groups.run.world.close()


def create(path):
    part = requests.create_part(path.encode(), b"", OPEN_ACL)
    return requests.create(part, path.encode(), path)


def put(path):
    return requests.set_data(path.encode(), path, b"", None)


def guarded(guard, *parts):
    return Multi([requests.check(guard.encode(), guard, None), *parts], first=-1)


def test_many_tasks_of_one_client_commit_to_the_same_paths(groups):
    """All succeed despite their conflicts, and leave nothing for the supervisors."""
    calls = [Multi([put("/g1"), put("/g2"), put("/g3")]) for _ in range(20)]
    versions = sorted([stat.version for stat in values] for values in groups.all(calls))
    assert versions == [[number] * 3 for number in range(1, 21)]
    groups.until(groups.is_clean)
    assert not groups.workload.settled


def test_a_refusal_elsewhere_does_not_hide_a_lost_hold_or_a_stale_read(groups):
    """And the decide that finds this out changes nothing."""
    stale = requests.unchanged(b"/g1", "/g1", 1, -1)
    for multi, kind, part in (
        (guarded("/g1/gone", put("/g2/none"), put("/g3")), NoNode, -1),
        (guarded("/g1", put("/g2/none"), stale, put("/g3")), BadVersion, 1),
        (guarded("/g1", put("/g1"), put("/g2/none"), put("/g3")), NoNode, 1),
    ):
        with pytest.raises(kind) as raised:
            groups.call(multi)
        assert raised.value.part == part
    assert groups.versions("/g1", "/g2", "/g3") == [0, 0, 0]
    assert groups.is_clean()
    assert not groups.workload.settled


def test_a_spread_path_is_listed_and_counted_as_one(groups, monkeypatch):
    """In several pages per group, with a child that is placed, and a child below that."""
    monkeypatch.setattr(listings, "PAGE_BYTES", 100)
    names = sorted(f"child-{number}" for number in range(120))
    groups.all([create(f"/s/{name}") for name in names])
    lister = groups.client.router.group_of(b"/s/child-0")
    groups.call(messages.reshard(b"/s/child-0", "/s/child-0", lister % 3 + 1))
    groups.call(create("/s/child-0/below"))
    assert groups.call(requests.children(b"/s", "/s")) == names
    stat = groups.call(requests.get(b"/s", "/s")).stat
    assert (stat.num_children, stat.cversion) == (120, 120)
    assert groups.call(requests.count(b"/s", "/s")) == 121
    own = groups.call(requests.count(b"/zookeeper", "/zookeeper")) + 1
    assert groups.call(requests.count(b"/", "/")) == 121 + 4 + own


def test_a_child_in_any_group_fails_the_checks_of_a_spread_path(groups):
    """Those of its listing, and that of its Stat; a transaction's own child does not."""
    for number in range(6):
        stat = groups.call(requests.exists(b"/s", "/s"))
        read = [requests.unchanged(b"/s", "/s", stat.mzxid, stat.pzxid)]
        listed = groups.call(requests.listing(b"/s", "/s")).checks
        groups.call(Multi([*read, *listed, create(f"/s/{number}")]))
        for checks in (read, listed):
            with pytest.raises(BadVersion):
                groups.call(Multi(checks))
    assert {groups.client.router.group_of(b"/s/%d" % number) for number in range(6)} == {1, 2, 3}


def test_the_acl_of_a_spread_path_holds_in_all_groups(groups):
    """A wrong version changes it in none."""
    with pytest.raises(BadVersion):
        groups.call(requests.set_acl(b"/s", "/s", READ_ACL, 5))
    groups.all([create(f"/s/{number}") for number in range(6)])
    stat = groups.call(requests.set_acl(b"/s", "/s", READ_ACL, 0))
    assert (stat.aversion, stat.num_children) == (1, 6)
    assert groups.call(requests.get_acl(b"/s", "/s")) == (tuple(READ_ACL), stat)
    deletes = [requests.delete(b"/s/%d" % number, "", None) for number in range(6)]
    assert {type(error) for error in groups.all(deletes)} == {NoAuth}


def test_a_client_with_an_old_map_cannot_treat_a_spread_path_as_one_group(groups):
    """Neither its set_acl nor the check of its earlier listing stops at the owner."""
    groups.call(create("/p"))
    checks = groups.call(requests.listing(b"/p", "/p")).checks
    for socket in groups.client.open_sockets():
        socket.stall(groups.run.world.now_us + 900_000, only_replies=True)
    spread = groups.start(messages.reshard(b"/p", "/p", SPREAD), groups.connect("other"))
    groups.until(lambda: spread)
    assert b"/p" not in groups.client.router.shards.spread
    stale, _ = groups.all([Multi(checks), requests.set_acl(b"/p", "/p", READ_ACL, None)])
    assert isinstance(stale, BadVersion)
    assert {type(error) for error in groups.all([create(f"/p/{n}") for n in range(6)])} == {NoAuth}


def test_reshards_of_several_groups_at_once_all_happen(groups):
    """Their supervisors conflict, and take turns."""
    wanted = {f"/g{owner}/{n}": (owner + n) % 3 + 1 for owner in (1, 2, 3) for n in (0, 1)}
    groups.all([create(path) for path in wanted])
    calls = [messages.reshard(path.encode(), path, group) for path, group in wanted.items()]
    assert groups.all(calls) == [None] * 6
    for number in (1, 2, 3):
        shards = groups.group(number).shards
        assert {path: shards.owner_of(path.encode()) for path in wanted} == wanted


def test_a_reshard_is_withdrawn_when_a_quota_comes_first(groups):
    """Its caller learns why."""
    groups.call(create("/p"))
    refused, _ = groups.all([messages.reshard(b"/p", "/p", 2), *map(create, QUOTA)])[:2]
    assert "there is a quota" in str(refused)
    groups.until(lambda: not groups.group(1).reshards)
    assert groups.group(1).shards.owner_of(b"/p") == 1
    with pytest.raises(UsageError, match="below /zookeeper"):
        groups.call(Multi([put("/g2"), put("/zookeeper/quota")]))


@pytest.mark.long
def test_a_thousand_transactions_of_a_dead_client_are_settled_together(groups):
    """All their paths are free within two seconds."""
    paths = [f"/g2/{number}" for number in range(1000)]
    groups.all([create(path) for path in paths])
    groups.call(guarded("/g1", put("/g2")))
    for path in paths:
        groups.start(guarded("/g1", put(path)))
    groups.client.write = lambda socket, data: b"/g1" in data or socket.send(data)
    groups.until(lambda: len(groups.group(2).ledger.prepared) == 1000)
    groups.client.die(hangs_up=True)
    died_ms = groups.run.world.now_ms
    groups.until(groups.is_clean)
    assert groups.run.world.now_ms - died_ms < 2 * TRANSACTION_AGE_MS_MAX
    assert groups.workload.settled.count("aborted") == 1000


def test_a_client_that_is_always_too_slow_is_told_so(groups, monkeypatch):
    """The supervisor aborts each attempt, and the late decide cannot commit."""
    decide = messages.decide

    def late(*arguments):
        for socket in groups.client.open_sockets():
            socket.stall(groups.run.world.now_us + 1_500_000, only_replies=False)
        return decide(*arguments)

    monkeypatch.setattr(messages, "decide", late)
    multi = guarded("/g1", put("/g1"), put("/g2"))
    multi.due_ms = groups.run.world.now_ms + 5_000
    with pytest.raises(Conflict, match="open for over 1,000 ms is aborted"):
        groups.call(multi)
    assert groups.versions("/g1", "/g2") == [0, 0]


def test_a_decide_that_outlasts_its_timeout_is_finished_by_the_supervisor(groups):
    """The caller is told that it may have happened."""
    groups.call(guarded("/g1", put("/g2")))
    multi = guarded("/g1", put("/g1"), put("/g2"))
    multi.due_ms = groups.run.world.now_ms + 100
    for core, link in groups.client.engine._links.items():
        if core.group == 1:
            link.socket.stall(groups.run.world.now_us + 200_000, only_replies=True)
    with pytest.raises(OutcomeUnknown):
        groups.call(multi)
    assert groups.versions("/g2", "/g1") == [2, 1]


def test_an_old_leaders_supervisor_does_no_harm(groups):
    """It repeats a hand-over that was reversed, and settles a commit that is forgotten."""
    groups.call(create("/p"))
    for group in (2, 1):
        groups.call(messages.reshard(b"/p", "/p", group))
    groups.start(guarded("/g2", put("/g1"), put("/g2")))
    groups.until(lambda: groups.group(1).ledger.prepared)
    stale = groups.group(1).pending(2**60)._replace(reshards={b"/p": 2})
    groups.until(groups.is_clean)
    process = groups.connect("old", credentials=((SUPERVISOR_SCHEME, SECRET),))
    groups.until(lambda: process.router is not None)
    reports = []
    old = Supervisor(process.router, 1, lambda *report: reports.append(report))
    process.after(0, lambda: old.start_due_work(stale))
    groups.until(lambda: reports and old.is_idle)
    assert [error for _, _, error in reports] == [None] * len(stale.transactions)
    assert groups.versions("/g1", "/g2") == [1, 1]
    assert groups.group(1).shards.owner_of(b"/p") == 1


def test_closing_forgets_what_was_committed(groups):
    """Without waiting for the delay, or for a supervisor."""
    groups.call(guarded("/g1", put("/g2")))
    closed_ms = groups.run.world.now_ms
    groups.client.spawn(groups.client.client.close)
    groups.until(groups.is_clean)
    assert groups.run.world.now_ms - closed_ms < commit.FORGET_AFTER_MS
