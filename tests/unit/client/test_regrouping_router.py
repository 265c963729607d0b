"""The router when groups come and go, have no address, or are not those that it knows."""

import pytest

from quorate.client.core import requests
from quorate.client.core.groups.procedure import Role
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import Unreachable
from quorate.client.values import EventKind, State
from quorate.protocol.directory import Servers
from quorate.protocol.shards import first_map
from quorate.protocol.zookeeper import EventType
from support.scripted_groups import SHARDS, TIMEOUT_MS, GroupStory
from support.scripted_service import stat

IDLE_THIRD = first_map(3).placing(b"/two", 2)
WITHOUT_THIRD = IDLE_THIRD.with_groups([1, 2])


def write(path):
    return requests.set_data(path.encode(), path, b"x", None)


def entered_at(group, shards):
    """The story, and the line of its first session."""
    story = GroupStory(connect=False)
    story.shards, line = shards, story.lines[story.entry]
    line.layout = line.layout._replace(group=group, shards=shards)
    return story, line.accept()


@pytest.mark.parametrize("recursive", [False, True])
def test_a_watch_on_zookeeper_goes_to_the_root_when_the_entry_is_removed(recursive):
    """It yields MISSED once it is registered there, and from then on only the root's events."""
    story, third = entered_at(3, IDLE_THIRD)
    inbox = WatchInbox(b"/zookeeper", 0, recursive=recursive)
    story.submit(story.client.watch(inbox, "/zookeeper"))
    third.answer()
    story.shards = WITHOUT_THIRD
    third.announce(WITHOUT_THIRD)
    third.notify(EventType.DATA_CHANGED, b"/zookeeper")
    story[1].accept()
    assert not inbox.items
    while story[1].asked:
        story[1].answer()
    story[1].notify(EventType.DATA_CHANGED, b"/zookeeper")
    assert [event.kind for event in inbox.items] == [EventKind.MISSED, EventKind.CHANGED]
    assert story.client.entry is story[1].core


def test_a_client_that_is_cut_off_asks_another_group_for_news():
    """So it learns that the only group it has used was removed, and is connected again."""
    story, third = entered_at(3, IDLE_THIRD)
    third.break_off()
    story.shards = WITHOUT_THIRD
    story.pass_time(TIMEOUT_MS // 4)
    assert (len(story.client.cores), story.client.state) == (1, State.SUSPENDED)
    story.pass_time(TIMEOUT_MS // 2)
    story[1, Role.COMMIT].accept()
    assert (story.client.entry_group, story.client.state) == (1, State.CONNECTED)
    story[1].accept()
    request = story.submit(write("/a"))
    story[1].answer(stat(version=3))
    assert story.outcome(request).version == 3


def test_a_group_without_an_address_is_used_once_it_has_one():
    """Until then its calls fail, and say why."""
    story = GroupStory(request_timeout_ms=1_000)
    directory = story[1].layout.directory
    del directory[2]
    story[1].announce(SHARDS)
    early = story.submit(write("/two"))
    story.pass_time(1_500)
    assert isinstance(story.outcome(early), Unreachable)
    assert "group 2: it has no valid address yet" in str(story.outcome(early))
    directory[2] = Servers(1, "new:1")
    story[1].announce(SHARDS)
    story.pass_time(2_000)
    assert {str(each) for each in story[2].dialled} == {"new:1"}
    late = story.submit(write("/two"))
    story[2].accept().answer(stat(version=3))
    assert story.outcome(late).version == 3


def test_a_node_that_was_founded_with_another_number_of_groups_is_refused():
    """The client neither takes its map nor sends it a caller's request."""
    story, _ = entered_at(1, first_map(3))
    story.client._sessions.main(2).submit(request := write("/a"), story.now_ms)
    story.turn()
    story[2].layout = story[2].layout._replace(shards=first_map(2))
    story[2].accept()
    assert "it knows 2 groups, not 3" in story[2].core.last_failure
    assert story.client.shards.groups == [1, 2, 3]
    assert (story[2].asked, story.outcome(request)) == ([], None)
