"""The sessions of one client: opens each on first use, and makes one state of theirs."""

from __future__ import annotations

from quorate.client.core.routing.procedure import Role
from quorate.client.core.routing.siblings import Sibling, Siblings
from quorate.client.core.session import SessionCore
from quorate.client.errors import Unreachable
from quorate.client.values import State
from quorate.protocol.shards import OWN_GROUP, Layout


class Sessions(Siblings):
    """A main and a commit session per group.

    Attributes:
        entry: the main session that the client began with.
        cores: all sessions, in the order in which they were opened.
        mains: the main sessions, by group.
        state: what callers see.
        is_over: no further session connects.
    """

    def __init__(self, entry: SessionCore, layout: Layout, now_ms: int) -> None:
        super().__init__(layout, now_ms)
        self.entry, self.entry_group = entry, layout.group
        self.cores = [entry]
        self.mains = {layout.group: entry}
        self.state = entry.state
        self.is_over = False
        self._commits: dict[int, SessionCore] = {}
        self._states = {entry: entry.state}  # of the main sessions that have been connected
        self._reported: State | None = None
        Sibling(self, entry, layout.group, Role.MAIN).learn(layout)
        self.touched[entry] = None

    def main(self, group: int) -> SessionCore:
        """The main session in a group, which the caller is about to use."""
        core = self.mains.get(group) or self._open(group, Role.MAIN, self.mains)
        self.touched[core] = None
        return core

    def session_for(self, group: int, role: Role) -> SessionCore:
        """The same for either role. The commit session never waits behind a parked write."""
        if role is Role.MAIN:
            return self.main(group)
        core = self._commits.get(group) or self._open(group, role, self._commits)
        self.touched[core] = None
        return core

    def _open(self, group: int, role: Role, by_group: dict[int, SessionCore]) -> SessionCore:
        if group == OWN_GROUP:
            return self.session_for(self.entry_group, role)
        entry, nodes = self.entry, self.nodes[group - 1]
        settings = entry.settings._replace(endpoints=nodes or entry.settings.endpoints)
        core = by_group[group] = SessionCore(settings, entry.rng, self.now_ms)
        self.cores.append(core)
        Sibling(self, core, group, role)
        core.traffic.credentials = list(entry.traffic.credentials)
        core.traffic.request_bytes_max = entry.traffic.request_bytes_max
        core.last_failure = f"group {group}: no node has answered yet"
        if not nodes:
            core.failure = Unreachable(f"group {group} has no valid address; check --groups")
        if self.is_over or not nodes:
            core.end()
        core.tick(self.now_ms)
        return core

    def share_credentials(self, body: bytes) -> None:
        """Give all sessions an identity that one has been granted."""
        for core in self.cores:
            core.add_credentials(body)
            self.touched[core] = None

    # ---- the state -----------------------------------------------------------------------------

    def report(self, core: SessionCore, states: list[State]) -> list[State]:
        """What callers are to see of these changes of one session. CLOSED is the router's."""
        reported = []
        for state in states if self.mains.get(core.group) is core else ():
            if state is not State.CONNECTED and core not in self._states:
                continue
            if state is State.CLOSED:
                del self._states[core]
                if core.failure is None or not self._states:
                    continue
                reported.append(State.LOST)  # it has failed alone, and its znodes will expire
                self._reported = State.LOST
            else:
                self._states[core] = state
            self.state = self._worst_state()
            if self.state is not self._reported or state is State.LOST:
                self._reported = self.state
                reported.append(self.state)
        return reported

    def _worst_state(self) -> State:
        states = self._states.values()
        return next((s for s in (State.LOST, State.SUSPENDED) if s in states), State.CONNECTED)

    def state_at(self, now_ms: int) -> State:
        """The state, even if the process was paused and ``tick`` is overdue."""
        cores = list(self._states)  # a blocking client asks from other threads
        is_stale = any(core.state_at(now_ms) is State.SUSPENDED for core in cores)
        return State.SUSPENDED if is_stale and self.state is State.CONNECTED else self.state
