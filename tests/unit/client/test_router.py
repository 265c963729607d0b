"""The router: sessions per group, the way of a request, reads, watches, recipes and closing."""

import pytest

from quorate.client.core import requests
from quorate.client.core.groups.procedure import Pause, Role, Send, SessionIn
from quorate.client.core.groups.siblings import BLOCKED_MS
from quorate.client.core.jobs.job import JobCore
from quorate.client.core.login import ATTEMPT_PAUSE_MS, REFUSALS_MIN
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import (
    AuthFailed,
    ClientClosed,
    ExpiredBefore,
    NoNode,
    TimedOutBefore,
    Unreachable,
    UsageError,
)
from quorate.client.jobs.schedule import Every
from quorate.client.values import OPEN_ACL, EventKind, State
from quorate.protocol.groups import Presence
from quorate.protocol.jute import encode_buffer, encode_strings
from quorate.protocol.zookeeper import STAT, ErrorCode, EventType, OpCode, encode_reply
from support.mutants import catches
from support.scripted_groups import SERVERS, SHARDS, TIMEOUT_MS, GroupStory
from support.scripted_service import stat

DATA = b"\0\0\0\1x" + stat()
MOVED = ErrorCode.MOVED
LATER = SHARDS.placing(b"/late", 2)


def get(path):
    return requests.get(path.encode(), path)


def write(path, data=b"x"):
    return requests.set_data(path.encode(), path, data, None)


def with_groups(*groups, **settings):
    """A client that has used these groups too."""
    story = GroupStory(**settings)
    for group in groups:
        story.submit(write({2: "/two", 3: "/three"}[group]))
        story[group].accept().answer(stat())
    return story


def watch(story, path, *, recursive=False):
    inbox = WatchInbox(path.encode(), 0, recursive=recursive)
    return inbox, story.submit(story.client.watch(inbox, path))


def events(inbox):
    return [(event.kind, event.path) for event in inbox.items]


def grant(line):
    """Answer a contender's create and listing: it is alone."""
    path = line.asked[0].path + b"0000000000"
    line.answer(encode_buffer(path) + STAT.pack(5, 5, 0, 0, 0, 0, 0, 7, 0, 0, 5))
    line.answer(encode_strings([path.rpartition(b"/")[2]]))


def holding(story, path, group):
    lock = story.enter(ContenderCore(path))
    grant(story[group])
    assert lock.stage is Stage.HOLDING
    return lock


# ---- sessions ------------------------------------------------------------------------------------


def test_a_group_gets_a_session_when_it_is_first_used():
    """A request goes to the owner of its path, at an address from the layout."""
    story = GroupStory()
    assert len(story.client.cores) == 1
    request = story.submit(write("/two/a"))
    assert str(story[2].dialled[0]) in SERVERS[1]
    assert story[2].accept().answer(stat(version=3)).path == b"/two/a"
    assert story.outcome(request).version == 3
    assert story[1].asked == []
    assert story.states == [State.CONNECTED]


def test_what_was_asked_before_the_first_connection_is_routed():
    """The router takes over queued requests and watches."""
    story = GroupStory(connect=False)
    story.submit(write("/two/a"))
    inbox, armed = watch(story, "/two/a")
    story[1].accept()
    story[1].answer()  # the entry restores all watches that it knows
    assert story[1].asked == []
    story[2].accept().answer()
    assert story[2].opcodes == ["SET_DATA", "ADD_WATCH"]
    story[2].answer(stat())
    story[2].answer()
    story[2].notify(EventType.DATA_CHANGED, b"/two/a")
    assert armed.is_settled
    assert events(inbox) == [(EventKind.CHANGED, "/two/a")]


def test_one_address_is_enough_to_survive_its_node():
    """The entry session also uses the addresses of the layout."""
    story = GroupStory()
    for _ in range(2):
        story[1].break_off()
    assert {str(endpoint) for endpoint in story[1].dialled} == {"g1a:1", "g1b:1"}


@pytest.mark.parametrize(
    ("claim", "words"),
    [
        ({"group": 3}, "belongs to group 3"),
        ({"namespace": b"theirs"}, "another secret"),
        (None, "single cluster"),
    ],
)
def test_a_node_of_other_groups_is_not_used(claim, words):
    """It gets no request, its session is forgotten, and the error says why."""
    story = GroupStory()
    request = story.submit(write("/two/a"))
    right = story[2].layout
    story[2].layout, story[2].zxid = claim and right._replace(**claim), 99
    story[2].accept()
    story.client.time_out(request)
    story.pass_time(100)
    assert isinstance(story.outcome(request), TimedOutBefore)
    assert "group 2, g2" in str(story.outcome(request))
    assert words in str(story.outcome(request))
    story[2].layout = right
    assert story[2].accept().handshake[:3] == (0, TIMEOUT_MS, 0)
    assert story.states == [State.CONNECTED]


def test_a_group_that_is_down_is_named_and_stops_no_other():
    """Its calls fail at their deadline, and the state stays CONNECTED if it never was."""
    story = GroupStory()
    lost, served = story.submit(write("/two/a")), story.submit(write("/a"))
    story[1].answer(stat())
    story.pass_time(30_000)
    assert story.outcome(served).version == 0
    assert isinstance(story.outcome(lost), Unreachable)
    assert "group 2" in str(story.outcome(lost))
    assert story.states == [State.CONNECTED]


def test_the_state_is_the_worst_of_the_main_sessions():
    """Each expiry is reported, and CONNECTED only when all are back."""
    story = with_groups(2)
    story[1].break_off()
    story[2].break_off()
    story[2].accept(session_id=0)
    story.pass_time(0)
    story[2].accept(session_id=8)
    assert story.client.state is State.SUSPENDED
    story[1].accept()
    assert [state.name for state in story.states] == [
        *("CONNECTED", "SUSPENDED", "LOST", "SUSPENDED", "CONNECTED")
    ]


def test_an_identity_reaches_present_and_future_sessions():
    """Once one group has accepted it, it precedes later requests in all."""
    story = with_groups(2)
    story.submit(requests.authenticate("digest", b"ann:secret"))
    assert story[2].asked == []
    story[1].answer()
    story.submit(write("/two"))
    story.submit(write("/three"))
    assert story[2].opcodes == ["AUTH", "SET_DATA"]
    assert story[3].accept().opcodes == ["AUTH", "NEGOTIATE"]


def test_a_group_that_refuses_the_credentials_fails_alone():
    """Calls there raise AuthFailed with the group; the client ends with its last session."""
    story = GroupStory(connect=False, credentials=(("digest", b"ann:secret"),))
    story[1].accept().answer()
    first = story.submit(write("/two"))
    for _ in range(REFUSALS_MIN):
        story[2].accept().answer(error=ErrorCode.AUTH_FAILED)
        story.pass_time(ATTEMPT_PAUSE_MS)
    for request in (first, story.submit(write("/two"))):
        assert isinstance(story.outcome(request), AuthFailed)
        assert "group 2" in str(story.outcome(request))
    assert story.states == [State.CONNECTED]
    story[1].break_off()
    for _ in range(REFUSALS_MIN):
        story[1].accept().answer(error=ErrorCode.AUTH_FAILED)
        story.pass_time(ATTEMPT_PAUSE_MS)
    assert story.states[-1] is State.CLOSED
    assert isinstance(story.client.failure, AuthFailed)


def test_ephemerals_asks_each_group_with_a_session():
    """The answers are merged, and no session is opened for it."""
    story = with_groups(2)
    request = story.submit(requests.ephemerals(b"/", "/"))
    story[2].answer(encode_strings([b"/two/e"]))
    story[1].answer(encode_strings([b"/z"]))
    assert story.outcome(request) == ["/two/e", "/z"]
    assert len(story.client.cores) == 2


# ---- MOVED ---------------------------------------------------------------------------------------


def test_an_unanswered_write_stays_with_its_group():
    """Despite a new map it is resent there with its number; after MOVED it is a new command."""
    story = with_groups(2)
    request = story.submit(write("/late/a"))
    first = story[1].asked[0]
    story[1].break_off()
    story[2].announce(LATER)
    assert story[2].asked == []
    assert story[1].accept().answer(error=MOVED)[1:] == first[1:]
    assert story[2].answer(stat()).serial == 2
    assert story.outcome(request).version == 0


def test_calls_keep_their_order_across_moved():
    """A call that is made with the new map waits for those that were sent with the old one."""
    story = with_groups(2, 3)
    story.submit(write("/late/a", b"1"))
    story.submit(write("/late/a", b"2"))
    story[1].announce(LATER)
    story.submit(write("/late/a", b"3"))
    story.submit(write("/three"))
    assert (story[2].opcodes, story[3].opcodes) == ([], ["SET_DATA"])
    story[1].answer(error=MOVED)
    story[1].answer(error=MOVED)
    assert [asked.body[-5:-4] for asked in story[2].asked] == [b"1", b"2", b"3"]


def test_a_cancelled_call_holds_back_no_other():
    """Nor is it sent again."""
    story = with_groups(2)
    cancelled = story.submit(write("/late/a"))
    story[1].announce(LATER)
    story.submit(write("/late/b"))
    story.client.give_up(cancelled)
    story[1].answer(error=MOVED)
    assert [asked.path for asked in story[2].asked] == [b"/late/b"]


def test_moved_without_a_newer_map_backs_off_until_the_deadline():
    """The request is not repeated in a tight loop, and its error says what is wrong."""
    story = GroupStory(request_timeout_ms=3_000)
    request, attempts = story.submit(write("/a")), 0
    while story.outcome(request) is None:
        if story[1].asked:
            story[1].answer(error=MOVED)
            attempts += 1
        story.pass_time(1)
    assert 5 < attempts < 15
    assert story.now_ms == 4_000
    assert isinstance(story.outcome(request), Unreachable)
    assert "group 1 denies that it owns this path" in str(story.outcome(request))


def test_a_listing_that_a_spread_overtakes_is_made_again():
    """One group's share of the children is not taken for all of them."""
    story = with_groups(2, 3)
    request = story.submit(requests.children(b"/a", "/a"))
    story[1].announce(SHARDS.spreading(b"/a"))
    story[1].answer(encode_strings([b"share"]))
    assert story.outcome(request) is None
    assert all("LIST" in story[group].opcodes for group in (1, 2, 3))


# ---- reads ---------------------------------------------------------------------------------------


@catches("no-sync-on-switch")
def test_a_read_syncs_only_after_news_from_another_session():
    """Replies and events elsewhere count; its own replies and anyone's pings do not."""
    story = with_groups(2)

    def opcodes_of_a_read():
        story.submit(get("/a"))
        opcodes = story[1].opcodes
        story[1].answer(DATA)
        return opcodes

    assert opcodes_of_a_read() == ["SYNC", "GET_DATA"]
    assert opcodes_of_a_read() == ["GET_DATA"]
    story.pass_time(2 * TIMEOUT_MS)
    assert opcodes_of_a_read() == ["GET_DATA"]
    story[2].notify(EventType.DATA_CHANGED, b"/two")
    assert opcodes_of_a_read() == ["SYNC", "GET_DATA"]


def test_a_read_syncs_again_if_the_connection_broke_behind_its_sync():
    """The next node may be as stale as the last."""
    story = with_groups(2)
    story.submit(get("/a"))
    story[1].break_off()
    assert story[1].accept().opcodes == ["SYNC", "GET_DATA"]


def test_a_read_behind_a_refused_sync_is_not_believed():
    """The client asks again on another connection."""
    story = with_groups(2)
    request = story.submit(get("/a"))
    read = story[1].asked.pop()
    story[1].answer(error=ErrorCode.THROTTLED_OP)
    story.pass_time(100)
    assert story.outcome(request) is None
    assert story[1].accept().asked[1][1:] == read[1:]


def test_sync_covers_later_reads_in_every_group():
    """Also reads that are sent before its answer; its own group needs no second one."""
    story = with_groups(2)
    story.submit(get("/two"))
    story[2].answer(DATA)
    story.submit(requests.sync(b"/", "/"))
    story.submit(get("/a"))
    story.submit(get("/two"))
    assert story[1].opcodes == story[2].opcodes == ["SYNC", "GET_DATA"]


# ---- watches -------------------------------------------------------------------------------------


def test_a_recursive_watch_gets_each_event_from_its_owner_alone():
    """It is confirmed when all groups have it, ignores stubs, and is removed everywhere."""
    story = with_groups(2, 3)
    inbox, armed = watch(story, "/", recursive=True)
    for group in (1, 2, 3):
        assert not armed.is_settled
        story[group].answer()
        story[group].notify(EventType.CREATED, b"/two")
        story[group].notify(EventType.DATA_CHANGED, b"/zookeeper/config")
    assert armed.is_settled
    assert events(inbox) == [(EventKind.CHANGED, "/zookeeper/config"), (EventKind.CREATED, "/two")]
    assert set(story.woken) == {inbox}
    story.client.unwatch(inbox)
    story.turn()
    assert all(story[group].opcodes[-1] == "REMOVE_WATCHES" for group in (1, 2, 3))


def test_every_group_reports_the_children_of_a_spread_path():
    """Its data is the owner's to report."""
    story = with_groups(2, 3)
    inbox, _ = watch(story, "/wide")
    for group in (1, 2, 3):
        story[group].answer()
        story[group].notify(EventType.DATA_CHANGED, b"/wide")
        story[group].notify(EventType.CHILDREN_CHANGED, b"/wide")
    assert [kind.name for kind, _ in events(inbox)] == ["CHANGED", *["CHILDREN"] * 3]


def test_a_watch_misses_what_any_of_its_groups_may_have_lost():
    """A probe of a path that the group does not own proves nothing."""
    story = with_groups(2, 3)
    inbox, _ = watch(story, "/", recursive=True)
    for group in (1, 2, 3):
        story[group].answer()
    story[2].break_off()
    story[2].zxid += 1
    story[2].accept().answer()
    story[2].answer(error=MOVED)
    assert events(inbox) == [(EventKind.MISSED, "/")]


def test_a_watch_follows_its_path_to_another_group():
    """MISSED comes when the new owner has the watch, however long that takes."""
    story = with_groups(2)
    inbox, _ = watch(story, "/late")
    story[1].answer()
    story[2].break_off()
    story[1].announce(LATER)
    assert story[1].answer().opcode == OpCode.REMOVE_WATCHES
    story.pass_time(45_000)
    assert events(inbox) == []
    while story[2].core.state is not State.CONNECTED and story[2].core.endpoint:
        dials = len(story[2].dialled)
        story.pass_time(1)
        if len(story[2].dialled) > dials:
            story[2].accept().answer()
    assert story[2].answer().opcode == OpCode.ADD_WATCH
    assert events(inbox) == [(EventKind.MISSED, "/late")]


# ---- recipes -------------------------------------------------------------------------------------


def test_a_contender_with_a_stale_map_goes_on_in_the_right_group():
    """It holds there, and leaves no alarm behind."""
    story = with_groups(2)
    lock = story.enter(ContenderCore("/late/lock"))
    story[1].announce(LATER)
    story[1].answer(error=MOVED)
    story[1].answer(error=MOVED)
    grant(story[2])
    story[2].answer(stat())
    assert story[2].answer(bytes([Presence.OWN])).opcode == OpCode.CLAIM
    assert (lock.stage, lock.core, lock.error) == (Stage.HOLDING, story[2].core, None)
    assert not story.entry.one_shots
    assert not story.entry.participants


def test_a_job_moves_with_its_contender():
    """Both end up in the owner's session, and no refusal is reported."""
    story = GroupStory(connect=False)
    job = story.enter(JobCore("/two/job", Every(1_000), "once", lambda: 0))
    story[1].accept().answer(error=MOVED)
    story[1].answer(error=MOVED)
    assert story[2].accept().opcodes[0] == "CREATE2"
    assert job.core is job.term.core is story[2].core
    assert (job.refusal, list(job.remarks)) == (None, [])
    assert not story.entry.participants


def test_a_contender_skips_ancestors_of_other_groups():
    """They exist, or its group would own nothing below them."""
    story = with_groups(2)
    story.enter(ContenderCore("/two/a/lock"))
    for error in [ErrorCode.NO_NODE] * 3 + [MOVED]:
        story[2].answer(error=error)
    assert story[2].asked[0].path == b"/two/a"


def test_a_recipe_on_a_spread_path_is_refused_with_advice():
    """Its children would be in several groups."""
    story = GroupStory()
    lock = story.enter(ContenderCore("/wide"))
    story[1].answer(error=ErrorCode.ACROSS_SHARDS)
    story[1].answer(encode_strings([]))
    assert lock.stage is Stage.OUT
    assert isinstance(lock.error, UsageError)
    assert "key=" in str(lock.error)


def test_a_hold_outlasts_the_session_of_another_group():
    """It depends on its own group's lease alone; writes under it end with their session."""
    story = with_groups(2)
    lock = holding(story, "/lock", 1)
    story[2].break_off()
    request = story.submit(write("/two"))
    story[2].accept(session_id=0)
    assert lock.is_sure(story.now_ms)
    assert isinstance(story.outcome(request), ExpiredBefore)


@pytest.mark.parametrize("end", ["expiry", "lease", "pause"])
def test_a_write_under_a_lost_hold_is_not_sent_to_another_group(end):
    """Not even if that group connects before the timer of a paused process fires."""
    story = GroupStory()
    lock = holding(story, "/lock", 1)
    bound, read = story.submit(write("/two")), story.submit(get("/two"))
    story[1].is_silent = True
    if end == "expiry":
        story[1].break_off()
        story[1].accept(session_id=0)
    elif end == "lease":
        story.pass_time(TIMEOUT_MS)
    else:
        story.now_ms += TIMEOUT_MS
        assert story[2].accept().opcodes == ["SYNC", "GET_DATA"]
    assert lock.lost
    assert isinstance(story.outcome(bound), ExpiredBefore)
    assert not read.is_settled
    assert story.client.expiries


def test_a_release_fails_no_write():
    """The write may be another task's, which knows nothing of the lock."""
    story = GroupStory()
    lock = holding(story, "/lock", 1)
    story.submit(write("/two"))
    story.client.leave(lock, story.now_ms)
    story.turn()
    story[1].answer()
    assert story[2].accept().opcodes == ["SET_DATA"]


# ---- procedures ----------------------------------------------------------------------------------


def test_a_procedure_gets_the_result_of_each_kind_of_step():
    """Its commit session is a second one, which the state does not show."""
    story = with_groups(2)

    def procedure():
        session = yield SessionIn(2, None)
        yield Pause(50)
        late = get("/a")
        late.due_ms = story.now_ms + 70
        answers = yield [Send(2, Role.COMMIT, get("/two")), Send(1, Role.MAIN, late)]
        return session, [type(answer) for answer in answers]

    request = get("/")
    story.client.run(procedure(), request, story.now_ms)
    story.turn()
    line = story[2, Role.COMMIT].accept(session_id=21)
    story.pass_time(49)
    assert line.asked == []
    story.pass_time(1)
    line.answer(error=ErrorCode.NO_NODE)
    line.break_off()
    assert story.outcome(request) == (21, [NoNode, TimedOutBefore])
    assert story.states == [State.CONNECTED]


# ---- closing -------------------------------------------------------------------------------------


def test_no_session_closes_before_the_work_under_a_hold_has_ended():
    """The work may rely on ephemeral znodes in other groups."""
    story = with_groups(2)
    lock = holding(story, "/lock", 1)
    lock.worker = object()
    story.client.close(story.now_ms)
    story.pass_time(5_000)
    assert "CLOSE_SESSION" not in story[1].opcodes + story[2].opcodes
    assert isinstance(story.outcome(story.submit(get("/two"))), ClientClosed)
    story.client.leave(lock, story.now_ms)
    story.turn()
    for group in (1, 2):
        assert State.CLOSED not in story.states
        while story[group].answer().opcode != OpCode.CLOSE_SESSION:
            pass
    assert story.states == [State.CONNECTED, State.CLOSED]
    assert story.client.deadline_ms is None


def test_closing_waits_briefly_for_calls_and_procedures():
    """A call that still needs its session gets it; a group that is down delays by two seconds."""
    story = GroupStory()
    part = requests.create_part(b"/two/a", b"", OPEN_ACL)
    served = story.submit(requests.create(part, b"/two/a", "/two/a"))
    inbox, _ = watch(story, "/a")
    story[1].answer()
    answers = []

    def procedure():
        yield Pause(60_000)
        answers.extend((yield [Send(3, Role.COMMIT, write("/three"))]))

    story.client.spawn(procedure())
    story.client.close(story.now_ms)
    story.turn()
    assert inbox.is_over
    story[2].accept().answer(encode_buffer(b"/two/a") + stat())
    assert story.outcome(served)[0] == "/two/a"
    story.pass_time(1_999)
    assert story[1].asked == []
    story.pass_time(1)
    assert story[1].answer().opcode == story[2].answer().opcode == OpCode.CLOSE_SESSION
    assert [type(answer) for answer in answers] == [ClientClosed]
    assert story.states[-1] is State.CLOSED


# ---- a group that is down ------------------------------------------------------------------------


@pytest.mark.parametrize("make", [get, write])
def test_an_abandoned_call_at_a_locked_path_does_not_hold_up_later_ones(make):
    """While its caller waits, the connection stays; afterwards only the later call is resent."""
    story = with_groups(2)
    stuck, later = story.submit(make("/two/locked")), story.submit(write("/two/free"))
    while story[2].opcodes[0] == "SYNC":
        story[2].send(encode_reply(story[2].asked.pop(0).xid, 0))
    story.pass_time(BLOCKED_MS + 500)
    assert len(story[2].dialled) == 1
    story.client.time_out(stuck)
    story.pass_time(500)
    assert "may wait for a transaction" in str(story.outcome(stuck))
    assert story[2].accept().answer(stat()).path == b"/two/free"
    assert story.outcome(later).version == 0


def test_sync_needs_only_some_group():
    """Every other one is synced before its next read."""
    story = with_groups(2)
    story[1].break_off()
    story.submit(requests.sync(b"/", "/"))
    assert story[2].opcodes == ["SYNC"]


def test_a_watch_that_leaves_a_group_has_missed_something():
    """That group's node may lag, and the path's last events with it."""
    story = with_groups(2, 3)
    story.shards = SHARDS.placing(b"/app/x", 2)
    story[1].announce(story.shards)
    inbox, _ = watch(story, "/app", recursive=True)
    for group in (1, 2):
        story[group].answer()
    story[1].announce(story.shards.placing(b"/app/x", 1))
    assert events(inbox) == [(EventKind.MISSED, "/app")]
    assert inbox in story.woken


def test_the_map_goes_back_when_all_groups_were_restored():
    """One lagging group is no reason; a version that is used again has other shards."""
    story = with_groups(2)
    for group in (1, 2):
        story[group].announce(LATER)
    versions = []
    for group in (1, 2):
        story[group].layout = story[group].layout._replace(shards=SHARDS)
        story[group].break_off()
        story[group].accept()
        versions.append(story.client.shards.version)
    assert versions == [LATER.version, SHARDS.version]
    story[1].announce(SHARDS.placing(b"/other", 3))
    assert (story.client.group_of(b"/other"), story.client.group_of(b"/late")) == (3, 1)


def test_sync_goes_to_its_paths_group_if_none_is_connected():
    """The entry group may be the one that is down."""
    story = GroupStory()
    story[1].break_off()
    story.submit(requests.sync(b"/two/a", "/two/a"))
    assert story[2].accept().opcodes == ["SYNC"]


def test_a_stream_of_abandoned_calls_costs_few_reconnects():
    """Each connection gets its own time to answer."""
    story, calls, accepted = with_groups(2), [], 1
    for _ in range(200):
        calls.append(story.submit(write("/two/locked")))
        if len(calls) > 60:
            story.client.time_out(calls.pop(0))
        story.pass_time(50)
        if len(story[2].dialled) > accepted:
            accepted += 1
            story[2].accept()
    assert 2 < accepted <= 10_000 // BLOCKED_MS
