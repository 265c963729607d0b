"""Lets a client's recipes (locks etc.) and ephemeral znodes follow their shard to another group.

The target group keeps moved ephemerals for one session timeout (``tree/groups/adoption.py``).
Within that time the client sends a *claim*: its sessions' passwords, to take them over there.

Invariants:
    * each participant is in the session of the group that owns its path, by the router's map
    * a claim names that map, so it takes no znode of a hold that depends on another session
    * a claim is sent only in a session that is certain to live, and from then on the holds that
      have arrived there end with that session's lease
"""

from collections.abc import Callable

from quorate.client.core.groups.procedure import Pause, Procedure, Role, Send
from quorate.client.core.groups.runner import ProcedureRunner
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.recipes.participant import RETRY_MS, Participant
from quorate.client.core.requests import claim
from quorate.client.core.session import SessionCore, session_of
from quorate.client.errors import ClientClosed
from quorate.client.values import State
from quorate.errors import QuorateError
from quorate.protocol.shards import ShardMap, changes_between


class Claims:
    """Takes over a client's locks and ephemeral znodes in the group that their shard moved to.

    Args:
        on_moved: called with the old and the new session when a lock or ephemeral znodes move.
        on_lapse: called with the new session if ephemeral znodes expired before it claimed them.
    """

    def __init__(
        self,
        sessions: Sessions,
        runner: ProcedureRunner,
        on_moved: Callable[[SessionCore, SessionCore], None],
        on_lapse: Callable[[SessionCore], None],
    ) -> None:
        self._sessions, self._runner, self._on_moved = sessions, runner, on_moved
        self._on_lapse = on_lapse
        self._lapses: dict[int, bytes] = {}  # by group, the last expiry that it has reported
        self._wanted = sessions.claims

    def follow(self, old: ShardMap) -> None:
        """Move recipes and claim ephemeral znodes after the shard map has changed from ``old``."""
        sessions = self._sessions
        mains, new = dict(sessions.mains), sessions.followed
        for core in mains.values():
            for participant in list(core.participants):
                self._place(participant)
        if self._has_ephemerals:
            for _top, source, target in changes_between(old, new):
                if source in mains and mains[source].traffic.has_ephemerals:
                    sessions.main(target).traffic.adopt_ephemerals()
                    self._on_moved(mains[source], sessions.main(target))
                    self._schedule(target)
        if new.version != old.version + 1:  # a shard may have left and come back
            for group, core in mains.items():
                if core.session.id and (core.participants or core.traffic.has_ephemerals):
                    self._schedule(group)
            for group in new.groups if self._has_ephemerals and old.groups else ():
                self._schedule(group)  # ephemerals may have expired in an intermediate group

    @property
    def _has_ephemerals(self) -> bool:
        return any(core.traffic.has_ephemerals for core in self._sessions.mains.values())

    def check_session(self, core: SessionCore) -> None:
        """Handle the recipes of a session that noticed a shard move before the router did."""
        participants = core.participants
        if participants.wants_claim:
            participants.wants_claim = False
            self._schedule(core.group)
        if participants.is_misplaced:
            participants.is_misplaced = False
            for participant in list(participants):
                self._place(participant)

    def _place(self, participant: Participant) -> None:
        """Transfer a recipe to the client's session in the group that now owns its path."""
        sessions, old = self._sessions, session_of(participant)
        group = sessions.followed.owner_of(participant.wire_parent) or sessions.entry_group
        if group == old.group or sessions.is_over or participant not in old.participants:
            return
        new = sessions.main(group)
        sessions.touched[old] = None
        old.now_ms = new.now_ms = sessions.now_ms
        old.lease_keeper.check_lease()
        if participant in old.lease_keeper.holders:
            self._on_moved(old, new)
        old.participants.hand_over(participant, new.participants)
        new.expect_participants()
        if new.state is State.CLOSED:
            new.participants.end(new.failure or ClientClosed("the client was closed"))
        else:
            self._schedule(group)

    def _schedule(self, group: int) -> None:
        """Schedule a claim of moved ephemerals in ``group``; one already sent does not suffice."""
        self._wanted[group] = self._wanted.get(group, 0) + 1
        if self._wanted[group] == 1:
            self._runner.start(self._claim(group))

    def _claim(self, group: int) -> Procedure[None]:
        sessions = self._sessions
        core = sessions.main(group)
        yield []  # let the caller finish transferring participants first
        while core.state is not State.CLOSED and not sessions.is_over:
            if sessions.is_gone(group):
                break
            wanted, passwords = self._wanted[group], []
            # With a stale lease, the claim could move znodes into a session that is about to
            # expire.
            if core.lease.is_fresh(sessions.now_ms):
                passwords = sessions.passwords
                for participant in core.participants:
                    participant.on_claim_sent()
                sessions.by_core[core].leases.shorten(sessions.now_ms)
            request = claim(sessions.followed.version, passwords, [])
            (answer,) = yield [Send(group, Role.MAIN, request)]
            if isinstance(answer, ClientClosed):
                break
            if isinstance(answer, QuorateError):
                yield Pause(RETRY_MS)
            elif not passwords:
                core.lease.prove(request.sent_ms, sessions.now_ms)
            else:
                if any(answer) and answer != self._lapses.get(group):
                    self._lapses[group] = answer
                    if self._has_ephemerals:  # participants notice it themselves
                        self._on_lapse(core)
                if wanted == self._wanted[group]:
                    break
        del self._wanted[group]
        sessions.touched[core] = None
        for participant in core.participants:
            core.participants.wake(participant)
