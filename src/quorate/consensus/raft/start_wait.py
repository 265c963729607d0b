"""The wait after a start, in which running peers can tell a node that it was reverted.

A node cannot know that its directory is an old copy (``forgetting.py``). If it took part at once,
it could form a majority with an outdated or removed node before a current one has spoken. So it
neither campaigns, votes nor follows until

* ``start_wait_ms`` have passed: by then each running peer has dialled it, even an unknown one; or
* every other member has told it its mark, has the same ``setup``, and is *current*: it has known a
  leader since its own start, and is not under repair.

Members that are not current may have been reverted too. With another configuration, there may be
members that this node does not know. A sole voter always waits: it could have grown without the
other members that it knows.

A member that is silent, or has another length of leases, may also rely on a promise that this node
gave before it was restarted with other settings (``leases.py``). The wait then outlasts that
promise, even one of release 0.3.0, which lasts for a whole election timeout.
"""

from quorate.consensus.raft import forgetting, timers
from quorate.consensus.raft.follower_state import StartWait
from quorate.consensus.raft.messages import Heartbeat, RaftMessage, Reminder
from quorate.consensus.raft.state import RaftState

_STEPS_MIN = 4  # so a pause of this process, in which it hears nobody, cannot use up the wait
_SHORTENED_MS_MAX = 2_000  # the election timeout may have been so much longer before the start


def begin(state: RaftState) -> None:
    """Start the wait, unless this is a new node."""
    configuration, own, settings = state.configuration, state.node_id, state.settings
    if state.term and settings.start_wait_ms:
        state.start_wait = StartWait(
            left_ms=settings.start_wait_ms + _extra_for_leases_ms(state),
            unheard=set(configuration.members) - {own},
            is_vouched_for=any(node != own for node in configuration.voters),
        )


def _extra_for_leases_ms(state: RaftState) -> int:
    settings = state.settings
    return max(0, settings.election_timeout_ms + _SHORTENED_MS_MAX - settings.start_wait_ms)


def on_tick(state: RaftState, wait: StartWait) -> None:
    """Count the time from the first tick: loading a snapshot may have taken long."""
    if wait.ticked_ms is not None:
        step_ms_max = max(1, state.settings.start_wait_ms // _STEPS_MIN)
        wait.left_ms -= min(state.now_ms - wait.ticked_ms, step_ms_max)
    wait.ticked_ms = state.now_ms
    if wait.left_ms <= (0 if wait.unheard else _extra_for_leases_ms(state)):
        _end(state, wait)


def on_message(state: RaftState, wait: StartWait, sender: int, message: RaftMessage) -> None:
    """Compare with a mark, and drop any other message; its sender will repeat it."""
    if not isinstance(message, Reminder):
        wait.has_leader = wait.has_leader or isinstance(message, Heartbeat)
        state.ignore("message during the wait after a start")
        return
    forgetting.on_reminder(state, sender, message)
    if state.out.denial is None and message.setup == forgetting.setup_of(state):
        wait.is_vouched_for = wait.is_vouched_for and message.is_current
        on_heard(state, wait, sender)


def on_heard(state: RaftState, wait: StartWait, peer: int) -> None:
    """A peer knows of nothing that this node has forgotten."""
    wait.unheard.discard(peer)
    if wait.is_vouched_for and not wait.unheard:
        _end(state, wait)


def _end(state: RaftState, wait: StartWait) -> None:
    state.start_wait = None
    if wait.has_leader:
        state.timer.fast_retries_left = 0
        state.reset_election_timer()
    else:
        timers.begin_fast_retries(state, "cold start")
