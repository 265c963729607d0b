"""Settings of the client service: timeouts, limits and access control.

Invariant: every limit that the service enforces is a field here, unless it is fixed.
Limits on connections and their unread output are in ``node/listeners/clients.py``.
"""

from dataclasses import dataclass, field
from typing import Any

from quorate.errors import SettingsError
from quorate.protocol.directory import GROUP_NUMBER_MAX
from quorate.protocol.four_letter import ALLOWED_WORDS
from quorate.protocol.shards import GROUPS_MAX
from quorate.protocol.zookeeper import FRAME_SIZE_MAX
from quorate.service.sessions.clock import BUCKET_MS
from quorate.tree.limits.work import TURN_WORK
from quorate.tree.store.table import DEFAULT_PACKING, Packing
from quorate.tree.watching.feed_ring import RING_BYTES_MAX
from quorate.tree.watching.watches import WATCHES_MAX

OUTPUT_BYTES_MAX = 1 << 20
OWN_TIMEOUT_MIN_MS = 1_500


@dataclass(frozen=True, slots=True)
class ServiceSettings:
    """Settings of the service for ZooKeeper clients.

    Attributes:
        session_timeout_min_ms: shortest session timeout granted (ZooKeeper: two ticks).
        session_timeout_max_ms: longest session timeout granted (ZooKeeper: twenty ticks).
        own_timeout_min_ms: quorate's own client may have this timeout, even below the minimum.
        handshake_timeout_ms: how long a connection may stay without a handshake.
        notice_interval_ms: how often a follower tells the leader which sessions it heard.
        reap_interval_ms: how often the leader looks for empty containers.
        ttl_interval_ms: how often it looks for znodes that have outlived their TTL; less often
            where there are thousands, but not less than for containers. TTLs of an hour or more
            are checked in parts, and do not delay the others.
        frame_bytes_max: longest request (``jute.maxbuffer``).
        path_bytes_max: longest path at which a client may create something.
        reply_bytes_max: longest reply to a read; above ``output_bytes_max``.
        sessions_max: number of sessions in the cluster at which this node refuses new ones.
        connection_outstanding_bytes_max: unanswered bytes above which a connection is paused.
        connection_requests_max: held requests above which a connection is paused.
        outstanding_bytes_max: limit on unanswered bytes of all connections together.
        overload_bytes: unanswered write bytes above which fair queueing starts; the log's pipeline
            then holds up to eight times as much (``limits/fair_queue.py``).
        output_bytes_max: answers to reads queued on one connection before others wait.
        turn_work_max: work for clients after which a turn lets the rest wait
            (``limits/turn_budget.py``).
        watches_per_connection_max: a connection that asks for more is closed; 0 for no limit.
        watches_max: limit for all together; the connection with the most is closed.
        feed_bytes_max: of the recent changes that feeds read; a page is a fixed part of it.
        fresh_reads: reads are linearizable, unless their client asks for local ones
            (docs/reference/reads.md).
        words: four-letter words that are answered.
        list_max: maximum lines per list in four-letter words and on the admin address.
        read_only: without a quorum, serve reads to clients that accept a read-only node.
        reconfigurable: clients may change the members, if they have the permission.
        adds_client_addresses: add them to a
        ``/zookeeper/config`` that has none. super_digest: ``user:base64(sha1(user:password))`` of
        the superuser; empty for none. digest_algorithm: ``hashlib``'s name of the hash in
        ``digest`` identities. exists_needs_read: ``exists`` needs READ permission, as in ZooKeeper
        since 3.8.4. superusers: further identities that bypass every ACL. required_schemes: clients
        must prove an identity of one of them before anything else. audit: what is noted for the
        audit log: ``acls``, ``data`` too, or nothing. objects: the replicated classes, from
        ``objects.classes.register``. retired_classes: names of those that the cluster should stop
        using. find_class: a class from the code that the node has kept, by name and fingerprint
        (``Host.find_kept``). kept_names: the classes that ``find_class``
        has some code of. copies_bytes_max: the saved size of the objects that a runner keeps in its
        memory. earlier_environment: what the calls in the log first ran under, if that has changed.
        packing: when znodes change their form in memory. group: the number of this node's group,
        from 1; 0 on a single cluster. group_servers: of each group in order, its client addresses
        as ``host:port,host:port``. groups_secret: what the supervisors of all groups authenticate
        with. is_group_lost: an empty tree replaces a root group whose data is lost.
    """

    session_timeout_min_ms: int = 4_000
    session_timeout_max_ms: int = 60_000
    own_timeout_min_ms: int = OWN_TIMEOUT_MIN_MS
    handshake_timeout_ms: int = 10_000
    notice_interval_ms: int = 100
    reap_interval_ms: int = 60_000
    ttl_interval_ms: int = 100
    frame_bytes_max: int = FRAME_SIZE_MAX
    path_bytes_max: int = 64 << 10
    reply_bytes_max: int = 64 << 20
    sessions_max: int = 200_000
    connection_outstanding_bytes_max: int = 4 << 20
    connection_requests_max: int = 10_000
    outstanding_bytes_max: int = 64 << 20
    overload_bytes: int = 256 << 10
    output_bytes_max: int = OUTPUT_BYTES_MAX
    turn_work_max: int = TURN_WORK
    watches_per_connection_max: int = 0
    watches_max: int = WATCHES_MAX
    feed_bytes_max: int = RING_BYTES_MAX
    fresh_reads: bool = False
    words: frozenset[bytes] = ALLOWED_WORDS
    list_max: int = 2_000
    read_only: bool = False
    reconfigurable: bool = True
    adds_client_addresses: bool = True
    super_digest: str = ""
    digest_algorithm: str = "sha1"
    exists_needs_read: bool = True
    superusers: tuple[tuple[str, str], ...] = ()
    required_schemes: tuple[str, ...] = ()
    audit: str = ""
    objects: tuple[Any, ...] = ()
    retired_classes: tuple[str, ...] = ()
    find_class: Any = None
    kept_names: tuple[str, ...] = ()
    copies_bytes_max: int = 16 << 20
    earlier_environment: str = ""
    packing: Packing = DEFAULT_PACKING
    group: int = 0
    group_servers: tuple[str, ...] = ()
    groups_secret: bytes = field(default=b"", repr=False)
    is_group_lost: bool = False

    def __post_init__(self) -> None:
        if not 0 < self.session_timeout_min_ms <= self.session_timeout_max_ms:
            raise SettingsError(
                "session timeouts must be positive and the minimum not above the maximum: "
                f"got {self.session_timeout_min_ms} and {self.session_timeout_max_ms} ms"
            )
        if self.frame_bytes_max > self.connection_outstanding_bytes_max:
            raise SettingsError(
                "a connection must be allowed one request of full length: raise "
                "connection_outstanding_bytes_max to at least frame_bytes_max"
            )
        if self.reply_bytes_max < self.output_bytes_max:
            raise SettingsError("reply_bytes_max must not be below output_bytes_max")
        if self.super_digest and ":" not in self.super_digest:
            raise SettingsError("super_digest must have the form user:base64(sha1(user:password))")
        count = len(self.group_servers)
        if (self.group or count) and not (
            1 <= self.group <= GROUP_NUMBER_MAX and 1 <= count <= GROUPS_MAX
        ):
            raise SettingsError(
                f"group must be 1 to {GROUP_NUMBER_MAX}, with 1 to {GROUPS_MAX} in group_servers: "
                f"got group {self.group} of {count}"
            )
        if self.group and not self.groups_secret:
            raise SettingsError("a node of a group needs groups_secret")

    def negotiate_timeout_ms(self, wanted_ms: int, *, is_own_client: bool) -> int:
        """Clamp a requested session timeout to the allowed range."""
        shortest_ms = self.shortest_timeout_ms if is_own_client else self.session_timeout_min_ms
        return min(max(wanted_ms, shortest_ms), self.session_timeout_max_ms)

    @property
    def shortest_timeout_ms(self) -> int:
        """The shortest session timeout that any client gets."""
        return min(self.own_timeout_min_ms, self.session_timeout_min_ms)

    @property
    def notice_every_ms(self) -> int:
        """Notice interval: at most an eighth of the shortest timeout, to allow for delay."""
        return max(1, min(self.notice_interval_ms, self.shortest_timeout_ms // 8))

    @property
    def stall_ms(self) -> int:
        """A longer gap between ticks is a process pause and does not count towards timeouts."""
        return max(1, self.session_timeout_min_ms // 8)

    @property
    def clock_bucket_ms(self) -> int:
        """Granularity of expiry: a small part of the shortest timeout."""
        return max(1, min(BUCKET_MS, self.shortest_timeout_ms // 20))
