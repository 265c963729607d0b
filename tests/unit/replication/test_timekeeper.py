"""Members tell their leader what their clocks show, and the date and the level follow.

Here without any log: a note that a leader proposes is applied on all nodes at once.
"""

import random
from struct import pack

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import Leadership
from quorate.errors import RemoteProtocolError
from quorate.replication.log_clock import HOLD_MS, TOLERANCE_MS
from quorate.replication.log_state import LEVEL_MIN, LogState
from quorate.replication.timekeeper import ASK_EVERY_MS, Timekeeper, is_for_timekeeper
from support.mutants import catches, rewritten

DAY_MS = 86_400_000
STEP_MS = 20
TRUE_MS = 1_700_000_000_000
NEXT = LEVEL_MIN + 1


def led_by(leader):
    return Leadership(1, leader, established=False)


class Nodes:
    """Timekeepers 1 .. ``count``, who hear each other at once.

    Attributes:
        ahead_ms: by node, how far its wall clock is ahead of the true time.
        levels: by node, the highest level it can apply; None: it is stopped.
    """

    def __init__(self, count, levels=None, drift_ppm=0):
        self.levels = levels or dict.fromkeys(range(1, count + 1), LEVEL_MIN)
        self.ahead_ms = dict.fromkeys(self.levels, 0)
        self.configuration = Configuration.of(self.levels)
        self.state = LogState()
        if levels:  # a cluster that is being upgraded
            self.state.level = LEVEL_MIN
        self.now_ms = 0
        self.drift_ppm = drift_ppm
        self.keepers = {node: self.make(node) for node in self.levels}
        self.leader = 0
        self.notes = 0

    def make(self, node):
        return Timekeeper(node, self.levels[node] or 0, "0.2")

    def restart(self, node, level=LEVEL_MIN):
        self.levels[node] = level
        self.keepers[node] = self.make(node)
        for keeper in self.keepers.values():
            keeper.forget(node)
        self.tick(node)

    def tick(self, node):
        local_ms = self.now_ms + self.now_ms * self.drift_ppm * (node - 2) // 1_000_000
        wall_ms = TRUE_MS + self.now_ms + self.ahead_ms[node]
        return self.keepers[node].tick(node * 10**6 + local_ms, wall_ms, self.state)

    def lead(self, node):
        if self.leader:
            self.keepers[self.leader].follow()
        self.leader = node
        if node:
            self.keepers[node].lead(self.state, 1, 1)

    def pass_ms(self, duration_ms):
        for _ in range(duration_ms // STEP_MS):
            self.now_ms += STEP_MS
            for node, keeper in self.keepers.items():
                if self.tick(node) and self.levels[node] is not None:
                    self.work(node, keeper)

    def work(self, node, keeper):
        for peer, message in keeper.messages(self.configuration):
            if self.levels[peer] is not None:
                self.keepers[peer].receive(node, message, led_by(self.leader), self.state)
        note = keeper.note(self.state, self.configuration)
        if note:
            self.notes += 1
            self.write()
            self.state.take(note)
            keeper.noted()

    def write(self):
        """An entry: its time is what the leader's stopwatch says."""
        time_ms = self.keepers[self.leader].clock.time_ms
        self.state.time_ms = max(self.state.time_ms, time_ms)

    @property
    def error_ms(self):
        """How far the date of an entry written now would be off."""
        return self.state.date_ms(self.time_ms) - TRUE_MS - self.now_ms

    @property
    def time_ms(self):
        return self.keepers[self.leader].clock.time_ms


def started(count=3, ahead=None, **more):
    """Nodes of which one has just been elected for the first time."""
    nodes = Nodes(count, **more)
    nodes.ahead_ms.update(ahead or {})
    nodes.pass_ms(1_000)
    nodes.lead(1)
    return nodes


# ---- the date ------------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_a_new_cluster_has_the_right_date_at_once(count):
    """And nobody writes a correction for it."""
    nodes = started(count)
    nodes.pass_ms(200)
    assert nodes.state.level == LEVEL_MIN
    assert abs(nodes.error_ms) <= STEP_MS
    assert nodes.notes == 1


def test_a_first_leader_with_a_wrong_clock_is_corrected_at_once():
    """The log's time begins with its clock, which does not matter: it is a stopwatch."""
    nodes = started(ahead={1: 400 * DAY_MS})
    nodes.pass_ms(200)
    assert abs(nodes.error_ms) <= TOLERANCE_MS


@pytest.mark.parametrize("wrong_ms", [500, 30_000, 3_600_000])
def test_a_leaders_wrong_clock_moves_nothing_among_others(wrong_ms):
    """Neither the date nor the stopwatch, however long it lasts."""
    nodes = started()
    nodes.pass_ms(20_000)
    before_ms = nodes.time_ms - nodes.now_ms
    nodes.ahead_ms[1] = 400 * DAY_MS
    nodes.pass_ms(min(wrong_ms, 60_000))
    assert abs(nodes.error_ms) <= TOLERANCE_MS
    nodes.lead(2)
    nodes.pass_ms(5_000)
    assert abs(nodes.error_ms) <= TOLERANCE_MS
    assert abs(nodes.time_ms - nodes.now_ms - before_ms) <= 2 * STEP_MS


def test_a_lone_nodes_date_follows_its_clock_after_ten_seconds():
    """Not sooner: most wrong clocks are set right again within moments. Back it goes the same."""
    nodes = started(1)
    nodes.pass_ms(20_000)
    stopwatch_ms = nodes.time_ms - nodes.now_ms
    nodes.ahead_ms[1] = 400 * DAY_MS
    nodes.pass_ms(HOLD_MS - 100)
    assert abs(nodes.error_ms) <= TOLERANCE_MS
    nodes.pass_ms(ASK_EVERY_MS + 100)
    assert abs(nodes.error_ms - 400 * DAY_MS) <= TOLERANCE_MS
    nodes.ahead_ms[1] = 0
    nodes.pass_ms(HOLD_MS + ASK_EVERY_MS)
    assert abs(nodes.error_ms) <= TOLERANCE_MS
    assert nodes.time_ms - nodes.now_ms == stopwatch_ms


def test_clocks_that_disagree_decide_nothing():
    """Two nodes, one of them an hour ahead: nobody can tell which; the date goes on."""
    nodes = started(2)
    nodes.pass_ms(20_000)
    nodes.ahead_ms[2] = 3_600_000
    nodes.pass_ms(60_000)
    nodes.lead(2)
    nodes.pass_ms(60_000)
    assert abs(nodes.error_ms) <= TOLERANCE_MS
    assert nodes.keepers[2].errors_ms(nodes.state)[2] == pytest.approx(3_600_000, abs=100)


def test_a_restarted_node_hears_the_time_before_it_leads():
    """The log was idle for days: its last entry says nothing of them."""
    nodes = started()
    nodes.pass_ms(1_000)
    nodes.write()
    nodes.pass_ms(600_000)
    time_ms = nodes.time_ms
    nodes.restart(2)
    nodes.pass_ms(ASK_EVERY_MS)
    nodes.lead(2)
    assert 0 <= nodes.time_ms - time_ms <= ASK_EVERY_MS + 2 * STEP_MS


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_while_a_majority_is_right_the_date_is(seed):
    """Half an hour of wrong clocks, drifting oscillators, changing leaders and restarts."""
    rng = random.Random(seed)
    count = rng.choice((3, 5))
    nodes = started(count, drift_ppm=100)
    nodes.pass_ms(200)
    begin_ms, worst_ms = nodes.time_ms - nodes.now_ms, 0
    last_ms = nodes.time_ms
    while nodes.now_ms < 1_800_000:
        for node in nodes.ahead_ms:
            nodes.ahead_ms[node] = 0
        for node in rng.sample(sorted(nodes.ahead_ms), count // 2):
            nodes.ahead_ms[node] = rng.choice((0, 3_000, -3_600_000, 400 * DAY_MS))
        for _ in range(rng.randint(1, 40)):
            nodes.pass_ms(rng.choice((500, 2_000, 5_000)))
            if rng.random() < 0.5:
                nodes.write()
            assert nodes.time_ms >= last_ms - 1_000  # not written yet: it may be a little late
            last_ms = nodes.time_ms
            worst_ms = max(worst_ms, abs(nodes.error_ms))
        leader = rng.randint(1, count)
        if rng.random() < 0.3 and leader != nodes.leader:
            nodes.restart(leader)
            nodes.pass_ms(ASK_EVERY_MS)
        nodes.lead(leader)
    assert worst_ms <= 2 * TOLERANCE_MS
    assert abs(nodes.time_ms - nodes.now_ms - begin_ms) <= 1_800_000 // 1_000


# ---- the level -----------------------------------------------------------------------------------


def test_the_lowest_level_needs_no_answer():
    """Members that are down cannot hold a new cluster below it."""
    nodes = started(3, levels={1: LEVEL_MIN, 2: None, 3: None})
    nodes.state.level = 0
    nodes.pass_ms(STEP_MS)
    assert nodes.state.level == LEVEL_MIN


@catches(rewritten(Timekeeper.note, "LEVEL_MIN if state.time_ms else", "LEVEL_MIN if True else"))
def test_a_new_cluster_begins_at_its_leaders_level():
    """Its first write has every rule, although no other member has answered."""
    nodes = started(3, levels={1: NEXT, 2: None, 3: None})
    nodes.state.level = 0
    nodes.pass_ms(STEP_MS)
    assert nodes.state.level == NEXT


def test_one_members_setting_holds_a_higher_level_back():
    """The leader names it; the level rises when it lets go, and never falls."""
    nodes = started(3, levels=dict.fromkeys((1, 2, 3), NEXT))
    nodes.keepers[3].set_limits(LEVEL_MIN, 0)
    nodes.pass_ms(5_000)
    assert nodes.state.level == LEVEL_MIN
    assert nodes.keepers[1].held_back_by(nodes.state, (1, 2, 3)) == [3]
    assert nodes.keepers[1].held_by_setting(nodes.state) == [3]
    for offered in (NEXT + 1, LEVEL_MIN):
        nodes.keepers[3].set_limits(offered, 0)
        nodes.pass_ms(5_000)
        assert nodes.state.level == NEXT
        assert nodes.keepers[1].held_by_setting(nodes.state) == []


def test_the_level_rises_when_the_last_member_can_apply_it():
    """One by one, and back: nothing happens before all are there."""
    nodes = started(3, levels={1: LEVEL_MIN, 2: NEXT, 3: NEXT})
    nodes.lead(2)
    nodes.pass_ms(30_000)
    assert nodes.state.level == LEVEL_MIN
    assert nodes.keepers[2].held_back_by(nodes.state, (1, 2, 3)) == [1]
    nodes.restart(3)
    nodes.restart(1, NEXT)
    nodes.pass_ms(30_000)
    assert nodes.state.level == LEVEL_MIN
    nodes.restart(3, NEXT)
    nodes.pass_ms(ASK_EVERY_MS + 100)
    assert (nodes.state.level, nodes.state.release) == (NEXT, "0.2")
    assert nodes.keepers[2].held_back_by(nodes.state, (1, 2, 3)) == []


def test_a_member_that_is_away_holds_the_level_back():
    """It may come back with the release that it had before."""
    nodes = started(3, levels={1: NEXT, 2: NEXT, 3: LEVEL_MIN})
    nodes.pass_ms(5_000)
    nodes.restart(3, NEXT)
    nodes.levels[3] = None  # it hears nothing: stopped again
    nodes.pass_ms(30_000)
    assert nodes.state.level == LEVEL_MIN


def test_learners_and_witnesses_count_for_the_level_and_not_for_the_date():
    """Whoever is sent entries must be able to apply them; only voters agree on the time."""
    nodes = started(3, ahead={2: DAY_MS, 3: DAY_MS}, levels={1: NEXT, 2: NEXT, 3: LEVEL_MIN})
    nodes.configuration = Configuration.of((1,), (2, 3))
    nodes.pass_ms(30_000)
    assert nodes.state.level == LEVEL_MIN
    assert abs(nodes.error_ms) <= TOLERANCE_MS
    nodes.restart(3, NEXT)
    nodes.pass_ms(30_000)
    assert nodes.state.level == NEXT
    assert abs(nodes.error_ms) <= TOLERANCE_MS


# ---- messages ------------------------------------------------------------------------------------


def test_the_messages_differ_from_the_session_ids_on_their_channel():
    """They are rows of negative ids; a list of sessions is never taken for one of ours."""
    nodes = started(2)
    nodes.tick(1)
    ((_, question),) = nodes.keepers[1].messages(nodes.configuration)
    nodes.keepers[2].receive(1, question, led_by(1), nodes.state)
    ((_, answer),) = nodes.keepers[2].messages(nodes.configuration)
    for message in (question, answer):
        assert is_for_timekeeper(message)
        assert len(message) % 8 == 0
        assert all(message[at] >= 0x80 for at in range(0, len(message), 8))
    assert not is_for_timekeeper(pack(">q", 1 << 62))
    assert not is_for_timekeeper(b"")


def test_late_answers_and_unknown_messages_are_passed_over():
    """An answer that took seconds tells an old time; other kinds are for later releases."""
    nodes = started(3)
    nodes.tick(1)
    keeper, state = nodes.keepers[1], nodes.state
    question = dict(keeper.messages(nodes.configuration))[2]
    nodes.keepers[2].receive(1, question, led_by(1), state)
    ((_, answer),) = nodes.keepers[2].messages(nodes.configuration)
    nodes.now_ms += 600
    nodes.tick(1)
    keeper.receive(2, answer, led_by(1), state)
    assert list(keeper.errors_ms(state)) == [1]
    keeper.receive(2, pack(">qq", ~77, ~1), led_by(1), state)
    keeper.receive(2, pack(">q", ~2), led_by(1), state)
    with pytest.raises(RemoteProtocolError):
        keeper.receive(2, b"\xff" * 9, led_by(1), state)


def test_only_the_leader_says_what_time_it_is():
    """A deposed one may not know it yet."""
    nodes = started(3)
    nodes.tick(1)
    question = dict(nodes.keepers[1].messages(nodes.configuration))[2]
    before_ms = nodes.keepers[2].clock.time_ms
    nodes.keepers[2].receive(1, question, led_by(3), nodes.state)
    assert nodes.keepers[2].clock.time_ms == before_ms
    assert nodes.keepers[2].messages(nodes.configuration) == []
    assert nodes.keepers[2].errors_ms(nodes.state) == {}
