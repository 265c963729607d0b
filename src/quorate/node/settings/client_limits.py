"""Settings for client resource limits (docs/reference/limits.md) and the allowed four-letter words.

Limits apply before the log: a request over a limit is refused, or read later. So nodes may have
different limits, and no limit can make replicas differ.

Invariant: an enabled limit is at least 1, and one request of maximum size always fits.
"""

from dataclasses import dataclass, fields
from typing import Any

from quorate.errors import SettingsError
from quorate.node.memory_limit import (
    default_data_bytes_max,
    default_watches_max,
    memory_limit_bytes,
)
from quorate.node.settings.setting import Setting
from quorate.protocol.four_letter import ALLOWED_WORDS, WORDS
from quorate.service.settings import OWN_TIMEOUT_MIN_MS

DATA_BYTES_MIN = 1 << 20
DATA_BYTES_MAX = 1 << 46
REQUEST_BYTES_MIN = 1 << 10
REQUEST_BYTES_MAX = 16 << 20
"""A quarter of the maximum peer message and snapshot block: the reply to a multi may be 3.5 times
as long as the request, and is part of the state for exactly-once writes.
"""

_ZOOKEEPER_TICK_MS = 3_000
"""ZooKeeper's tick without ``tickTime``; its sample file has 2 s. The default range spans both."""

_EVERY_WORD = WORDS - {b"kill"}


def parse_words(text: str) -> frozenset[bytes]:
    """Read a list of four-letter words, ``*`` for all, or nothing for none.

    Raises:
        SettingsError: a word is unknown or unsupported.
    """
    if text.strip() == "*":
        return _EVERY_WORD
    found = frozenset(word.strip().encode() for word in text.lower().split(",") if word.strip())
    if b"kill" in found:
        raise SettingsError("kill is not supported: stop a node with SIGTERM")
    if unknown := sorted(found - _EVERY_WORD):
        known = ", ".join(sorted(word.decode() for word in _EVERY_WORD))
        raise SettingsError(
            f"{unknown[0].decode()!r} is not a four-letter word; known: {known}, or *"
        )
    return found


LIMIT_SETTINGS: tuple[Setting, ...] = (
    Setting.size("data_max", None,
            "Refuse writes that grow the data beyond this; the smallest cap of all members holds "
            "(default: up to a third of the memory that the node may use; 0B: no cap)."),
    Setting.size("request_max", "1048575B", "Largest request that a client may send, and so the "
            "largest znode (ZooKeeper: jute.maxbuffer)."),
    Setting.size("path_max", "64KiB", "Maximum path length of a new znode."),
    Setting.size("reply_max", "64MiB",
            "Largest reply; a list of children that is longer is refused."),
    Setting.count("connections_max", "10000", "Maximum number of client connections."),
    Setting.count("connections_per_address_max", "0",
            "Maximum number of connections from one address (0: no separate limit)."),
    Setting.duration("handshake_timeout", "10s",
            "Disconnect a client that has not sent its handshake in this time."),
    Setting.count("sessions_max", "200000",
            "Refuse new sessions when the cluster has this many."),
    Setting.duration("session_timeout_min", None,
            "Shortest session timeout granted (default: 2 ticks; 1.5s for quorate's client)."),
    Setting.duration("session_timeout_max", None,
            "Longest session timeout granted (default: 60s, or 20 ticks if --tick is given)."),
    Setting.size("connection_outstanding_max", "4MiB",
            "Stop reading from a client with this many bytes of unanswered requests."),
    Setting.count("connection_requests_max", "10000", "Maximum queued requests per connection."),
    Setting.size("outstanding_max", "64MiB", "Maximum bytes of unanswered requests on this node."),
    Setting.size("client_buffer_max", "64MiB", "Disconnect a client with this much unread output."),
    Setting.count("watches_per_connection_max", "0",
            "Maximum watches per connection (0: no separate limit)."),
    Setting.count("watches_max", None,
            "Maximum watches on this node; above it the client with the most is disconnected "
            "(default: 4000000, or what fits into a third of the memory that the node may use)."),
    Setting("four_letter_words", parse_words,
            ",".join(sorted(word.decode() for word in ALLOWED_WORDS)), "WORD,...",
            "Enabled four-letter words; * for all (ZooKeeper: 4lw.commands.whitelist).", "words"),
    Setting.count("list_max", "2000",
            "Maximum entries of a list from four-letter words and /commands."),
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class ClientLimits:
    """The checked limits; meanings are in ``LIMIT_SETTINGS``."""

    data_bytes_max: int  # 0: no cap
    request_bytes_max: int
    path_bytes_max: int
    reply_bytes_max: int
    connections_max: int
    connections_per_address_max: int
    handshake_timeout_ms: int
    sessions_max: int
    session_timeout_min_ms: int
    session_timeout_max_ms: int
    own_timeout_min_ms: int  # for quorate's own client; derived
    connection_outstanding_bytes_max: int
    connection_requests_max: int
    outstanding_bytes_max: int
    client_buffer_bytes_max: int
    watches_per_connection_max: int
    watches_max: int
    words: frozenset[bytes]
    list_max: int


def take_client_limits(known: dict[str, Any], *, is_tick_given: bool) -> ClientLimits:
    """Take the fields of ``LIMIT_SETTINGS`` out of ``known`` and check them.

    Args:
        known: parsed values by ``Setting.field``.
        is_tick_given: whether ``tick`` was set, rather than left at its default.

    Raises:
        SettingsError: a limit is 0, or contradicts another.
    """
    values = {setting.field: known.pop(setting.field, None) for setting in LIMIT_SETTINGS}
    for setting in LIMIT_SETTINGS:
        if values[setting.field] == 0 and setting.default != "0" and setting.key != "data_max":
            raise SettingsError(f"{setting.flag} must be at least 1: nothing would work with 0")
    if values["data_bytes_max"] is None:
        values["data_bytes_max"] = default_data_bytes_max(memory_limit_bytes())
    if values["watches_max"] is None:
        values["watches_max"] = default_watches_max(memory_limit_bytes())
    # A silent leader is replaced within two election timeouts, and a client pings every third.
    own_ms = max(OWN_TIMEOUT_MIN_MS, 3 * known["election_timeout_ms"])
    values["own_timeout_min_ms"] = values["session_timeout_min_ms"] or own_ms
    if values["session_timeout_min_ms"] is None:
        values["session_timeout_min_ms"] = 2 * known["tick_ms"]
    if values["session_timeout_max_ms"] is None:
        tick_ms = known["tick_ms"] if is_tick_given else _ZOOKEEPER_TICK_MS
        values["session_timeout_max_ms"] = 20 * tick_ms
    limits = ClientLimits(**values)
    if limits.data_bytes_max and not DATA_BYTES_MIN <= limits.data_bytes_max <= DATA_BYTES_MAX:
        raise SettingsError(
            f"--data-max is {limits.data_bytes_max}B; give {DATA_BYTES_MIN >> 20}MiB to "
            f"{DATA_BYTES_MAX >> 30}GiB, or 0B for no cap"
        )
    if limits.request_bytes_max < REQUEST_BYTES_MIN:
        raise SettingsError(
            f"--request-max is {limits.request_bytes_max}B; with less than {REQUEST_BYTES_MIN}B "
            "clients could not send a handshake"
        )
    if limits.request_bytes_max > REQUEST_BYTES_MAX:
        raise SettingsError(
            f"--request-max is {limits.request_bytes_max}B; at most {REQUEST_BYTES_MAX >> 20}MiB: "
            "nodes could not send each other a larger znode, nor load it from a snapshot"
        )
    if limits.session_timeout_min_ms > limits.session_timeout_max_ms:
        raise SettingsError(
            f"--session-timeout-min is {limits.session_timeout_min_ms}ms and "
            f"--session-timeout-max {limits.session_timeout_max_ms}ms; the minimum must not "
            "exceed the maximum"
        )
    return limits


def words_text(words: frozenset[bytes]) -> str:
    """The inverse of ``parse_words``."""
    return ",".join(sorted(word.decode() for word in words))


assert {setting.field for setting in LIMIT_SETTINGS} | {"own_timeout_min_ms"} == {
    field.name for field in fields(ClientLimits)
}
