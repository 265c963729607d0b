"""Reading a spread path, and asking for one, against scripted groups."""

import pytest

from quorate.client.core import requests
from quorate.client.core.groups import listing, messages
from quorate.client.core.groups.procedure import Role
from quorate.client.core.requests import Multi
from quorate.client.errors import BadVersion, NoAuth, NoNode, TimedOutBefore, Unreachable
from quorate.client.values import OPEN_ACL
from quorate.errors import OutcomeUnknown, UsageError
from quorate.protocol.groups import ANY_ZXID, SPREAD
from quorate.protocol.jute import INT, LONG, encode_buffer
from quorate.protocol.moves import Progress, encode_progress
from quorate.protocol.zookeeper import ErrorCode, OpCode
from support.mutants import catches
from support.scripted_procedures import Refuse, Script, stat_bytes

LIST, RESHARD = OpCode.LIST, OpCode.RESHARD


def test_children_come_in_pages_from_all_groups_each_once():
    """The groups are asked together, and each only until its last page."""
    script = Script()
    script.on(LIST, 1, script.page(1, [b"d"], b"next"), script.page(1, [b"a", b"d"]))
    script.on(LIST, 3, script.page(3, [b"c", b"b"]))
    assert script.call(requests.children(b"/s", "/s")) == ["a", "b", "c", "d"]
    assert script.story == ["list 1, list 2, list 3", "list 1"]
    assert script.sent[-1].request.body.endswith(b"next")
    assert {each.role for each in script.sent} == {Role.MAIN}


def ignores_ranges(patches):
    patches.put(listing, "covers_each_range_once", lambda _: True)


@pytest.mark.parametrize("ranges", [b"", bytes(range(256))])
@catches("ranges-not-checked", ignores_ranges)
def test_a_listing_starts_again_unless_each_range_is_covered_once(ranges):
    """A gap would lose children, and an overlap may show those that are gone."""
    script = Script()
    script.on(LIST, 2, script.page(2, [b"old"], ranges=ranges), script.page(2, [b"new"]))
    assert script.call(requests.children(b"/s", "/s")) == ["new"]


def test_a_listing_waits_for_a_group_with_an_older_map_until_its_time_is_over():
    """The caller never sees Moved."""
    script = Script()
    script.on(LIST, 2, *[ErrorCode.MOVED] * 99)
    request = requests.children(b"/s", "/s")
    request.due_ms = 100
    with pytest.raises(TimedOutBefore, match="not all groups have the new shard map"):
        script.call(request)
    assert 1 < len(script.rounds) < 10


@pytest.mark.parametrize(
    ("answer", "kind"), [(ErrorCode.NO_AUTH, NoAuth), (Unreachable(""), Unreachable)]
)
def test_a_listing_is_never_partial(answer, kind):
    """One group's error is the caller's."""
    script = Script()
    script.on(LIST, 3, answer)
    with pytest.raises(kind):
        script.call(requests.children(b"/s", "/s"))


def test_the_checks_of_a_listing_go_to_their_groups_with_the_first_pages_pzxid():
    """So a change between two pages fails the transaction."""
    script = Script()
    script.on(LIST, 2, script.page(2, [], b"next", pzxid=5), script.page(2, [], pzxid=6))
    script.on(LIST, 3, script.page(3, [], pzxid=8))
    script.call(Multi(script.call(requests.listing(b"/s", "/s")).checks))
    checked = {each.group: each.parts[0][2] for each in script.sent if each.parts}
    assert checked == {1: [ANY_ZXID, 0], 2: [ANY_ZXID, 5], 3: [ANY_ZXID, 8]}


@pytest.mark.parametrize(
    ("read", "opcode", "head"),
    [
        (requests.exists, OpCode.EXISTS, b""),
        (requests.get, OpCode.GET_DATA, encode_buffer(b"data")),
        (requests.get_acl, OpCode.GET_ACL, INT.pack(0)),
    ],
)
def test_the_stat_of_a_spread_path_covers_all_groups(read, opcode, head):
    """The rest is the owner's. Counts from before and after a move are not added."""
    script = Script()
    script.on(opcode, 1, *[head + stat_bytes(mzxid=9)] * 2)
    script.on(LIST, 1, *[script.page(1, [], num_children=1, cversion=2**31 - 1, pzxid=10)] * 2)
    moved = script.page(2, [], ranges=bytes(range(256)), num_children=3)
    script.on(LIST, 2, moved, script.page(2, [], mzxid=1, num_children=2, cversion=4, pzxid=20))
    value = script.call(read(b"/s", "/s"))
    stat = getattr(value, "stat", value)
    assert (stat.mzxid, stat.num_children, stat.cversion, stat.pzxid) == (9, 3, 3 - 2**31, 30)


@pytest.mark.parametrize(("now", "expected"), [(20, 10), (21, 9), (31, 0)])
def test_a_read_of_a_spread_path_is_validated_in_all_groups(now, expected):
    """If another group has changed, the owner's check fails; each precedes its group's writes."""
    script = Script()
    script.on(LIST, 2, script.page(2, [], pzxid=now))
    write = requests.set_data(b"/g2/a", "/g2/a", b"", None)
    check, stat = script.call(Multi([requests.unchanged(b"/s", "/s", 9, 30), write]))
    assert (check, stat.version) == (None, 7)
    checked = {each.group: each.parts[0][2] for each in script.sent if each.parts}
    assert checked == {1: [9, expected], 2: [ANY_ZXID, now], 3: [ANY_ZXID, 0]}


def test_count_adds_the_answers_of_one_map():
    """A top that is being handed over would be counted twice or not at all."""
    script = Script()
    version = script.shards.version
    for group in (1, 2, 3):
        first = LONG.pack(version - (group == 2)) + LONG.pack(100)
        script.on(OpCode.COUNT, group, first, LONG.pack(version) + LONG.pack(group))
    assert script.call(requests.count(b"/", "/")) == 6
    assert script.procedures.of(requests.count(b"/g2", "/g2")) is None


def test_set_acl_changes_all_copies_or_none():
    """The owner decides and compares the version; the limit on groups does not apply."""
    script = Script(groups=17)
    assert script.call(requests.set_acl(b"/s", "/s", OPEN_ACL, 4)).num_children == 17
    assert [each.parts[0][2][1] for each in script.sent if each.parts] == [-1] * 16 + [4]
    script.on(OpCode.DECIDE, 1, Refuse(0, ErrorCode.BAD_VERSION))
    with pytest.raises(BadVersion, match=r"^set_acl /s") as raised:
        script.call(requests.set_acl(b"/s", "/s", OPEN_ACL, 4))
    assert raised.value.part is None
    assert [each.commit for each in script.rounds[-1]] == [False] * 16


# ---- spread and place ----------------------------------------------------------------------------


def test_place_repeats_its_request_and_waits_for_every_group():
    """It follows the path to its new owner."""
    script = Script()
    old = script.shards.version

    def hand_over(_):
        script.shards = script.shards.placing(b"/p", 3)
        return ErrorCode.MOVED

    script.on(RESHARD, 1, ErrorCode.CONFLICT, hand_over)
    script.on(LIST, 2, script.page(2, [], version=old))
    assert script.call(messages.reshard(b"/p", "/p", 3)) is None
    asked = ["reshard 1", "reshard 1", "reshard 3"]
    assert script.story == [*asked, "list 1", "list 2", "list 2", "list 3"]


def test_spreading_twice_changes_nothing():
    """No group is asked to even it out, which would undo an operator's moves."""
    script = Script()
    script.call(messages.reshard(b"/s", "/s", SPREAD))
    assert script.story == []


@pytest.mark.parametrize(
    ("path", "group", "code", "kind", "words"),
    [
        ("/p", 4, None, UsageError, "no group 4; the groups are 1, 2, 3"),
        ("/", SPREAD, None, UsageError, "neither spread nor placed"),
        ("/zookeeper/quota", 2, None, UsageError, "neither spread nor placed"),
        ("/s", 2, None, UsageError, "it is spread"),
        ("/" + "p" * 256, 2, None, UsageError, "at most 256 bytes"),
        ("/p", 2, ErrorCode.NO_NODE, NoNode, "place /p: there is no such znode"),
        ("/p", 2, ErrorCode.ACROSS_SHARDS, UsageError, "no object and is under no quota"),
    ],
)
def test_a_reshard_that_cannot_be_is_refused_with_words(path, group, code, kind, words):
    """Also when the owner says so only at the second attempt."""
    script = Script()
    script.on(RESHARD, 1, ErrorCode.CONFLICT, code)
    with pytest.raises(kind, match=words):
        script.call(messages.reshard(path.encode(), path, group))
    assert bool(script.sent) == (code is not None)


def test_a_recorded_reshard_may_happen_after_its_timeout():
    """So the error is OutcomeUnknown."""
    script = Script()
    script.on(OpCode.MOVES, 1, *[INT.pack(1) + encode_progress(Progress(b"/p", 2))] * 20)
    request = messages.reshard(b"/p", "/p", 2)
    request.due_ms = 1_000
    with pytest.raises(OutcomeUnknown, match=r"all groups must be up.*safe to repeat"):
        script.call(request)
