"""The client connections of one node: their table, their output, backpressure and closing.

Invariants:
    * a closed connection is in no table; its submitted writes are applied without replies
    * output is written before its connection is closed
"""

from collections import deque
from typing import Final

from quorate.protocol.extensions import SocketAddress
from quorate.protocol.jute import INT
from quorate.protocol.zookeeper import REQUEST_HEADER, ErrorCode, Xid, encode_reply
from quorate.service.access.authenticator import Credentials
from quorate.service.client import READS_AHEAD_MAX, Client, RequestHandler
from quorate.service.groups.client import GroupClient, LockWaits
from quorate.service.limits.admission import AdmissionControl
from quorate.service.limits.turn_budget import TurnBudget
from quorate.service.monitoring.counters import ClosedConnection, Counters
from quorate.service.read_barriers import ReadBarriers
from quorate.service.reconfigurations import Reconfigurations
from quorate.service.settings import ServiceSettings
from quorate.service.submissions import Submissions
from quorate.tree.cuts.commit_wait import CommitWait
from quorate.tree.limits.work import REQUEST_WORK
from quorate.tree.objects.queries import Query
from quorate.tree.watching.feeds import Feeds
from quorate.tree.watching.watches import ClientWatches

WRITES_MAX: Final = 1_024
"""Connections written to in one turn: an event may be for all, and each takes a system call."""

QUERY_BYTES: Final = 4_096
"""What a query that waits for a runner counts towards the output of its client."""


class Connections:
    """Opens, pauses and closes connections; the driver takes the effects after each turn.

    Attributes:
        clients: by connection.
        handshake_due_ms: of those without a handshake; in connection order, so sorted by deadline.
        dirty: the clients that have output.
        full_before: those that filled their output in the last turn; it was flushed since.
    """

    def __init__(
        self,
        handler: RequestHandler,
        settings: ServiceSettings,
        submissions: Submissions,
        watches: ClientWatches,
        feeds: Feeds,
        reconfigurations: Reconfigurations,
        lock_waits: LockWaits,
        budget: TurnBudget,
    ) -> None:
        self.clients: dict[int, Client] = {}
        self.handshake_due_ms: dict[int, int] = {}
        self.dirty: list[Client] = []
        self.full_before: list[Client] = []
        self.admission = AdmissionControl(settings, budget.work)
        self.barriers = ReadBarriers()
        self.counters = Counters()
        self.lock_waits = lock_waits
        self.budget = budget
        self._handler = handler
        self._settings = settings
        self._submissions = submissions
        self._watches = watches
        self._feeds = feeds
        self._reconfigurations = reconfigurations
        self._to_close: list[Client] = []  # to be closed at the end of the turn
        self._full: list[Client] = []  # filled their output this turn
        self._closings: list[int] = []
        self._closed_connections: list[ClosedConnection] = []
        self._pauses: list[int] = []
        self._paused: dict[int, Client] = {}

    def open(
        self,
        connection: int,
        address: str,
        now_ms: int,
        port: int = 0,
        local: SocketAddress = ("", 0),
    ) -> None:
        """A client connected from this host; the number is never used again in this process."""
        assert connection not in self.clients
        self.admission.unfinished.now_ms = now_ms
        kind = GroupClient if self._settings.group else Client
        self.clients[connection] = client = kind(
            connection,
            address,
            self.admission.enter(connection),
            Credentials(is_admitted=not self._settings.required_schemes),
            barriers=self.barriers,
            budget=self.budget,
            dirty=self.dirty,
            to_close=self._to_close,
            is_fresh=self._settings.fresh_reads,
            port=port,
            local=local,
            since_ms=now_ms,
        )
        if isinstance(client, GroupClient):
            client.join(self.lock_waits)
        self.handshake_due_ms[connection] = now_ms + self._settings.handshake_timeout_ms

    def set_subject(self, connection: int, subject: str) -> None:
        """Record the subject of the client's certificate, before its first bytes."""
        client = self.clients.get(connection)
        if client is not None:
            client.credentials.set_subject(subject)

    def release(self, token: int) -> None:
        """Let the requests that wait for this token of ``barriers`` go on."""
        syncs, readers = self.barriers.release(token)
        for connection in syncs:
            if (client := self.clients.get(connection)) is not None:
                client.release_sync()
        for connection in syncs + readers:
            if (client := self.clients.get(connection)) is not None:
                client.advance(self._handler)

    # ---- backpressure --------------------------------------------------------------------------

    def set_congested(self, connection: int, congested: bool) -> None:
        """Apply or lift backpressure: the transport's buffer is over or under its limit."""
        client = self.clients.get(connection)
        if client is None:
            return
        client.congested = congested
        if congested:
            client.full = True
            if not client.paused:
                self.pause(client)
        else:
            self._resume_output(client)

    def pause(self, client: Client) -> None:
        """Stop reading from this client."""
        client.paused = True
        self._paused[client.number] = client
        self._pauses.append(client.number)

    def _resume_output(self, client: Client) -> None:
        """Resume answering after the client's output has drained."""
        client.full = False
        client.advance(self._handler)

    def limit_output(self, client: Client, frame: bytes, zxid: int) -> None:
        """Replace an oversized reply with an error; defer reads while the output is full."""
        size = len(client.out[-1])
        if size > self._settings.reply_bytes_max:
            _length, xid, _opcode = REQUEST_HEADER.unpack_from(frame)
            client.out[-1] = encode_reply(xid, zxid, ErrorCode.MARSHALLING_ERROR)
            client.out_bytes -= size
        if client.out_bytes > self._settings.output_bytes_max and not client.full:
            client.full = True
            self._full.append(client)

    # ---- queries that wait for a runner --------------------------------------------------------

    def defer(self, client: Client, frame: bytes, query: Query) -> None:
        """The last output is the place of this query's reply; all later output waits behind it."""
        query.connection, query.xid = client.number, REQUEST_HEADER.unpack_from(frame)[1]
        query.session_id = 0 if client.session is None else client.session.session_id
        if client.queries is None:
            client.queries = deque()
        client.queries.append(query)
        client.out_bytes += QUERY_BYTES + len(frame)

    def takes_answer(self, client: Client, query: Query) -> bool:
        """Whether a query may run: not while answers pile up that cannot leave."""
        is_next = client.queries is not None and client.queries[0] is query
        is_piled = client.out_bytes > 2 * self._settings.output_bytes_max
        return not client.congested and (is_next or not is_piled)

    def answer_query(self, query: Query, answer: bytes) -> None:
        """Give a query its reply; an empty answer is a class that could not make an object."""
        client = self.clients.get(query.connection)
        if client is None or query.reply:
            return
        code = 0 if answer else ErrorCode.BAD_ARGUMENTS
        query.reply, query.held = encode_reply(query.xid, query.zxid, code, answer), None
        if len(query.reply) > self._settings.reply_bytes_max:
            query.reply = encode_reply(query.xid, query.zxid, ErrorCode.MARSHALLING_ERROR)
        client.out_bytes += len(query.reply)
        if client.queries is not None and client.queries[0] is query:
            self.dirty.append(client)
            if client.full:
                self._full.append(client)

    def answer_ping_early(self, client: Client, queries: deque[Query]) -> None:
        """Let a ping overtake. A later zxid could hide from the client the events that wait."""
        reply = encode_reply(Xid.PING, queries[0].zxid, 0)
        client.out.insert(client.out.index(b""), reply)
        self.dirty.append(client)

    def _take_ready(self, client: Client, queries: deque[Query]) -> list[bytes]:
        """Remove and return the output before the first query without a reply."""
        out, at = client.out, 0
        while queries:
            at = out.index(b"", at)
            if not queries[0].reply:
                break
            out[at] = queries.popleft().reply
        if not queries:
            at, client.queries = len(out), None
        client.out_bytes = sum([QUERY_BYTES + len(it.call) + len(it.reply) for it in queries])
        ready = out[:at]
        del out[:at]
        client.out_bytes += sum(map(len, out))
        return ready

    # ---- closing -------------------------------------------------------------------------------

    def close(self, client: Client, reason: str, details: str = "") -> None:
        """Close a connection once its output is written."""
        if not client.ended:
            self.end(client, reason, details)
            self._closings.append(client.number)

    def close_malformed(self, client: Client, details: str) -> None:
        """Close the connection of a client that does not speak the protocol."""
        self.counters.broken += 1
        self.close(client, "does not speak the protocol", details)

    def close_overdue(self, now_ms: int) -> None:
        """Close the connections whose handshake or request does not arrive in full."""
        due = self.handshake_due_ms
        while due:
            connection = next(iter(due))
            if due[connection] > now_ms:
                break
            self.close(self.clients[connection], "no handshake in time")
        self.admission.unfinished.now_ms = now_ms
        if self.admission.unfinished.since_ms:
            for number in self.admission.too_many_unfinished():
                self.close(self.clients[number], "too many unfinished requests")
            for number in self.admission.overdue(self.clients, now_ms):
                self.close(self.clients[number], "its request does not end")

    def end(self, client: Client, reason: str, details: str = "") -> None:
        """Take a client out of every table."""
        assert not client.ended
        client.ended = True
        self.counters.count_closed(reason)
        self.counters.gone.add(client.traffic)
        client.traffic = self.counters.gone  # remaining output counts there
        session_id = client.session.session_id if client.session is not None else 0
        self._closed_connections.append(
            ClosedConnection(client.number, client.address, session_id, reason, details)
        )
        del self.clients[client.number]
        self.handshake_due_ms.pop(client.number, None)
        self._paused.pop(client.number, None)
        self.admission.leave()
        self._reconfigurations.forget(client.number)
        client.drop_requests()
        if client.queries is not None:
            client.out[:] = self._take_ready(client, client.queries)
            client.queries = None
            self.dirty.append(client)
        self._feeds.drop(client)
        work = self.budget.work
        work.left -= REQUEST_WORK * self._watches.drop(client, max(0, work.left) // REQUEST_WORK)

    # ---- driver output -------------------------------------------------------------------------

    @property
    def has_output(self) -> bool:
        """Whether one of the ``take_`` methods for the driver has something."""
        if self.dirty or self._full or self.full_before or self._to_close or self.budget.waiting:
            return True
        return self.has_connection_changes

    @property
    def has_connection_changes(self) -> bool:
        """Whether connections may have to be closed, paused or resumed."""
        if self._closings or self._pauses or self._closed_connections:
            return True
        return len(self._paused) > 0

    def take_writes(self) -> list[tuple[int, bytes]]:
        """The output of this turn: one buffer per connection."""
        for client in self.full_before:
            is_waiting = client.queries and client.out_bytes > self._settings.output_bytes_max
            if not (client.congested or client.ended or is_waiting):
                self._resume_output(client)
        budget = self.budget
        if budget.waiting or budget.work.left <= 0:
            self._share_work()
        else:
            budget.work.left, budget.was_spent = budget.work_max, False
        for client in self._to_close:
            self.close(client, "too many watches")
        self._to_close.clear()
        later = self._take_surplus() if len(self.dirty) > WRITES_MAX else None
        writes = []
        for client in self.dirty:
            queries = client.queries
            out = client.out if queries is None else self._take_ready(client, queries)
            if out:  # empty if the client has disconnected
                data = out[0] if len(out) == 1 else b"".join(out)
                if len(out) > READS_AHEAD_MAX:
                    budget.work.pulse()
                self.counters.bytes_out += len(data)
                client.traffic.sent += len(out)
                writes.append((client.number, data))
                out.clear()
                if queries is None:
                    client.out_bytes = 0
        self.dirty.clear()
        if later:
            self.dirty.extend(later)
        if self._full or self.full_before:
            self.full_before, self._full = self._full, []
        return writes

    def _share_work(self) -> None:
        for connection in self.budget.shares():
            if (client := self.clients.get(connection)) is not None:
                self._handler.go_on(client)

    def _take_surplus(self) -> list[Client]:
        """Remove from ``dirty`` the clients whose output can wait for the next turn."""
        surplus = self.dirty[WRITES_MAX:]
        self.dirty[WRITES_MAX:] = [client for client in surplus if client.ended or client.full]
        self.budget.wait(surplus[0].number, False)  # so that another turn follows at once
        return [client for client in surplus if not (client.ended or client.full)]

    def take_cut_answer(self, wait: CommitWait) -> list[tuple[int, bytes]]:
        """In place of ``take_writes`` in a commit wait: only the output up to the cut's answer.

        The rest stays with the clients, where it counts towards their limits.
        """
        self._share_work()
        self._full += self.full_before
        self.full_before = []
        asker, wait.asker = wait.asker, None
        client = None if asker is None else self.clients.get(asker.connection)
        if client is None or client.session is None or client.session.owner != asker:
            return []
        xid = INT.pack(wait.xid)
        for count, frame in enumerate(client.out, 1):
            if not frame:  # it is behind a query
                break
            if frame[4:8] == xid:
                data = b"".join(client.out[:count])
                del client.out[:count]
                self.counters.bytes_out += len(data)
                client.traffic.sent += count
                return [(client.number, data)]
        return []

    def take_closings(self) -> list[int]:
        """Connections to be closed once their output has left."""
        closings, self._closings = self._closings, []
        return closings

    def take_pauses(self) -> list[int]:
        """Connections not to be read from for now."""
        pauses, self._pauses = self._pauses, []
        return [connection for connection in pauses if connection in self._paused]

    def take_resumes(self) -> list[int]:
        """Connections to be read from again. Taken after ``take_pauses``."""
        if (
            not self._paused
            or self._submissions.in_log_bytes > self._settings.outstanding_bytes_max // 2
        ):
            return []
        resumed = [client for client in self._paused.values() if self.admission.may_resume(client)]
        for client in resumed:
            client.paused = False
            del self._paused[client.number]
        return [client.number for client in resumed]

    def take_closed_connections(self) -> list[ClosedConnection]:
        """Connections that ended, and why."""
        closed_connections, self._closed_connections = self._closed_connections, []
        return closed_connections
