"""The wait after a start, in which running peers can tell a node that it was reverted.

A node cannot know that its directory is an old copy (``forgetting.py``). If it took part at once,
it could form a majority with an outdated or removed node before a current one has spoken. So it
neither campaigns, votes nor follows until

* every other member has told it its mark, or
* ``start_wait_ms`` have passed: by then each running peer has dialled it, even an unknown one.

A member's word counts only if its own wait is over: members that were reverted together would vouch
for each other. It must also have the same ``setup``. With another configuration, there may be
members that this node does not know. With another length of leases, this node may have promised one
before it was restarted with other settings (``leases.py``); the whole wait outlasts that promise.

A sole voter always waits: it could have grown without the other members that it knows.
"""

from __future__ import annotations

from quorate.consensus.raft import forgetting, timers
from quorate.consensus.raft.follower_state import StartWait
from quorate.consensus.raft.messages import Heartbeat, RaftMessage, Reminder
from quorate.consensus.raft.state import RaftState

_STEPS_MIN = 4  # so a pause of this process, in which it hears nobody, cannot use up the wait


def begin(state: RaftState) -> None:
    """Start the wait, unless this is a new node."""
    configuration, own = state.configuration, state.node_id
    if state.term and state.settings.start_wait_ms:
        has_voters = any(node != own for node in configuration.voters)
        # A sole voter also waits for itself, whom it never hears, so only the time ends its wait.
        unheard = {node for node in configuration.members if node != own or not has_voters}
        state.start_wait = StartWait(state.settings.start_wait_ms, unheard)


def on_tick(state: RaftState, wait: StartWait) -> None:
    """Count the time from the first tick: loading a snapshot may have taken long."""
    if wait.ticked_ms is not None:
        step_ms_max = max(1, state.settings.start_wait_ms // _STEPS_MIN)
        wait.left_ms -= min(state.now_ms - wait.ticked_ms, step_ms_max)
    wait.ticked_ms = state.now_ms
    if wait.left_ms <= 0:
        _end(state, wait)


def on_message(state: RaftState, wait: StartWait, sender: int, message: RaftMessage) -> None:
    """Compare with a mark, and drop any other message; its sender will repeat it."""
    if not isinstance(message, Reminder):
        wait.has_leader = wait.has_leader or isinstance(message, Heartbeat)
        state.ignore("message during the wait after a start")
        return
    forgetting.on_reminder(state, sender, message)
    is_alike = message.setup == forgetting.setup_of(state)
    if state.out.denial is None and is_alike and not message.is_waiting:
        on_heard(state, wait, sender)


def on_heard(state: RaftState, wait: StartWait, peer: int) -> None:
    """A peer knows of nothing that this node has forgotten."""
    wait.unheard.discard(peer)
    if not wait.unheard:
        _end(state, wait)


def _end(state: RaftState, wait: StartWait) -> None:
    state.start_wait = None
    if wait.has_leader:
        state.timer.fast_retries_left = 0
        state.reset_election_timer()
    else:
        timers.begin_fast_retries(state, "cold start")
