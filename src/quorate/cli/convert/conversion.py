"""Turns the properties of one ZooKeeper server into the settings of one node. Reads no files.

Invariants:
    * every property is converted, or named in a note or a warning
    * what was closed stays closed, and data stays on its volume
    * settings that a node would refuse get a warning
    * notes and warnings never show the value of a dropped property, which may be a password
"""

import json
import re
from collections.abc import Mapping
from typing import Final

from quorate.cli.common.options import naming
from quorate.cli.convert.admin_address import admin_address
from quorate.cli.convert.counterparts import counterpart
from quorate.cli.convert.servers import ANY, Server, is_placeholder, likely_host, parse_server
from quorate.cluster.addresses import Address, cluster_text, parse_address
from quorate.errors import SettingsError, UsageError
from quorate.node.settings.node_settings import BY_KEY
from quorate.node.settings.sources import gather
from quorate.node.settings.units import parse_duration_ms
from quorate.printable import printable
from quorate.protocol.four_letter import WORDS

_PREFIX: Final = "zookeeper."
_ONLY_WITH_D: Final = ("jute.maxbuffer", "readonlymode.enabled", "java.security.auth.login.config")
"""ZooKeeper turns an unknown key of zoo.cfg into ``zookeeper.KEY``, so it never sees these."""

_TICK_MS: Final = 3000  # ZooKeeper's default
_ID_OF_ZERO: Final = 256  # above ZooKeeper's usual ids, and the same whichever servers a file lists
_NUMBERS: Final = (
    ("jute.maxbuffer", "request_max", "B"),
    ("maxCnxns", "connections_max", ""),
    ("maxClientCnxns", "connections_per_address_max", ""),
    ("fsync.warningthresholdms", "slow_disk", "ms"),
)
_TEXTS: Final = (
    ("DigestAuthenticationProvider.superDigest", "super_digest"),
    ("DigestAuthenticationProvider.digestAlg", "digest_algorithm"),
    ("java.security.auth.login.config", "sasl_users"),
)


class Conversion:
    """The settings for one server.

    Args:
        zoo_cfg: the properties of ``zoo.cfg`` and of its dynamic file.
        defined: Java system properties.
        node_id: the server's ``myid``.
        host: its name in the other servers' files, if its own file has another.

    Attributes:
        settings: values by key, as in a settings file.
        notes: properties that need no setting.
        warnings: what the operator must do or decide.

    Raises:
        UsageError: ZooKeeper would not start with these properties either.
    """

    def __init__(
        self, zoo_cfg: Mapping[str, str], defined: Mapping[str, str], node_id: int, host: str = ""
    ) -> None:
        self.settings: dict[str, str] = {"id": str(node_id or 1)}
        self.notes: list[str] = []
        self.warnings: list[str] = []
        self._left = {key.removeprefix(_PREFIX): value for key, value in defined.items()}
        for key, value in zoo_cfg.items():
            if not key.startswith(_PREFIX) and key not in _ONLY_WITH_D:
                self._left[key] = value
            elif key not in defined:
                self.warnings.append(
                    f"{key}: ZooKeeper ignores it in zoo.cfg; to convert it, pass -D{key}=VALUE"
                )
        self._convert_data()
        keys = [key for key in self._left if key.startswith("server.")]
        servers = dict(parse_server(key, self._take(key)) for key in keys)
        listeners = self._convert_listeners(self._convert_members(node_id, dict(servers), host))
        self._convert_admin(admin_address(node_id, servers, listeners))
        self._convert_times()
        self._convert_limits()
        self._convert_access()
        self._convert_tls()
        self._explain_rest()
        self._check()

    def toml(self) -> str:
        """The settings file, with warnings and notes as comments."""
        parts = (
            [f"# WARNING {printable(text)}" for text in self.warnings],
            [f"{key} = {_quoted(value)}" for key, value in self.settings.items()],
            [f"# {printable(text)}" for text in self.notes],
        )
        return "\n\n".join("\n".join(lines) for lines in parts if lines)

    def _take(self, key: str) -> str:
        return self._left.pop(key, "")

    def _is_on(self, key: str) -> bool:
        return self._take(key).lower() == "true"

    def _number(self, key: str) -> int:
        """A whole number; 0 if it is absent or -1, which selects ZooKeeper's default."""
        text = self._take(key).lower() or "0"
        if not re.fullmatch(r"[-+]?[0-9]{1,18}|0x[0-9a-f]{1,15}", text):
            raise UsageError(f"{key} is {text!r:.80}; write a whole number and nothing after it")
        return max(0, int(text, 16 if "x" in text else 10))

    def _address(self, host_key: str, port_key: str) -> Address | None:
        host, port = self._take(host_key), self._number(port_key)
        return Address(host.strip("[]") or ANY, port) if port else None

    def _convert_data(self) -> None:
        snapshots, log = self._take("dataDir"), self._take("dataLogDir")
        if not snapshots:
            raise UsageError("dataDir is missing; name the zoo.cfg of a ZooKeeper server")
        # Inside, not beside: the directory may be a volume. ZooKeeper only looks at version-2.
        data = f"{(log or snapshots).rstrip('/')}/quorate"
        self.settings["data"] = f"./{data}" if data.startswith(("~", "$")) else data  # as in Java
        if log and log.rstrip("/") != snapshots.rstrip("/"):
            self.notes.append("dataLogDir: holds the snapshots too; it needs space for both")

    def _convert_members(
        self, node_id: int, servers: dict[int, Server], host: str
    ) -> Address | None:
        """Convert the ``server`` lines; return the client address in this server's line."""
        self._take("peerType")  # in ZooKeeper too, the role in the server line wins
        if not servers:
            return None
        if node_id not in servers:
            known = ", ".join(map(str, sorted(servers)))
            raise UsageError(f"there is no server.{node_id}; pass --id with one of {known:.200}")
        own = servers[node_id]
        if len(servers) == 1 and self._left.get("standaloneEnabled", "").lower() != "false":
            self.notes.append(f"server.{node_id}: a standalone server has no port for peers")
            return own.client
        listen = own.peer
        if self._is_on("quorumListenOnAllIPs") or listen.is_wildcard:
            listen = Address(ANY, listen.port)
        others = {number: each.peer for number, each in servers.items() if number != node_id}
        dialled = self._dialled(node_id, own.peer, others, host)
        servers[node_id] = own._replace(peer=dialled)
        if 0 in servers:
            new_id = max(_ID_OF_ZERO, max(servers) + 1)
            servers[new_id] = servers.pop(0)
            self.settings["id"] = str(node_id or new_id)
            self.notes.append(f"server.0: is node {new_id}, because node ids start at 1")
        voters = {number: each.peer for number, each in servers.items() if not each.is_observer}
        if own.is_observer:
            self.settings["join"] = ",".join(map(str, voters.values()))
            self.settings["join_as"] = "learner"
            self.settings["peer_address"] = str(dialled)
        else:
            self.settings["cluster"] = cluster_text(voters)
        if own.is_observer or listen != dialled:
            self.settings["peer_listen"] = str(listen)
        return own.client

    def _dialled(
        self, node_id: int, own: Address, others: Mapping[int, Address], host: str
    ) -> Address:
        """This server's address in the others' files: founders must all have the same list."""
        if host:
            with naming("--host"):
                return parse_address(str(Address(host.strip("[] ").lower(), own.port)))
        if not is_placeholder(own, others) and not own.is_wildcard:
            return own
        likely = Address(likely_host(node_id, others) or own.host, own.port)
        if likely == own:
            self.warnings.append(
                f"server.{node_id}: {own.host} is not a host that other nodes dial; convert again "
                "with --host and the name in their files"
            )
        elif likely.host not in {each.host for each in others.values() if each.is_loopback}:
            self.warnings.append(
                f"server.{node_id}: {likely.host} is inferred from the other lines; confirm with "
                "--host that the other servers' files have this name"
            )
        return likely

    def _convert_listeners(self, in_server_line: Address | None) -> list[Address]:
        """Convert the addresses for clients, and return them."""
        host = self._take("clientPortAddress").strip("[]")
        port = self._number("clientPort")
        if in_server_line:  # where either place names an interface, only that one is open
            host = host if host and in_server_line.is_wildcard else in_server_line.host
            port = port or in_server_line.port
            self.settings["client_address"] = "listen"
        plain = Address(host or ANY, port) if port else None
        self.settings["listen"] = str(plain or "none")
        secure = self._address("secureClientPortAddress", "secureClientPort")
        if secure:
            self.settings["client_tls_listen"] = str(secure)
        return [each for each in (plain, secure) if each]

    def _convert_admin(self, default: Address) -> None:
        if "admin.serverAddress" in self._left:
            self._left.setdefault("admin.serverPort", "8080")
        address = self._address("admin.serverAddress", "admin.serverPort")
        if self._take("admin.enableServer").lower() == "false":
            self.notes.append("admin.enableServer: `quorate cluster` needs `admin_listen`")
            return
        if address:
            self.notes.append("admin_listen: unlike ZooKeeper, a node stops if this port is taken")
        self.settings["admin_listen"] = str(address or default)
        # ZooKeeper's AdminServer gives nobody the data or the membership for being on loopback.
        self.settings["admin_changes"] = "never"
        self.notes.append(
            "admin_changes: `quorate snapshot save` needs `admin_token_file`, and changes with "
            '`quorate cluster` need "loopback"'
        )
        if self._is_on("admin.forceHttps"):
            self.settings["admin_tls"] = "mutual" if self._is_on("admin.needClientAuth") else "on"
        if self.settings.get("admin_tls") == "mutual":
            self.warnings.append(
                "admin.needClientAuth: name the operators in admin_subjects; without it any "
                "trusted certificate may be enough to download all data"
            )

    def _convert_times(self) -> None:
        tick_ms = self._number("tickTime") or _TICK_MS
        self.settings["tick"] = f"{tick_ms}ms"
        if shortest_ms := self._number("minSessionTimeout"):
            self.settings["session_timeout_min"] = f"{shortest_ms}ms"
        if longest_ms := self._number("maxSessionTimeout"):
            self.settings["session_timeout_max"] = f"{longest_ms}ms"
        election_ms = (shortest_ms or 2 * tick_ms) // 4
        if election_ms < parse_duration_ms(BY_KEY["election_timeout"].default or ""):
            self.settings["election_timeout"] = f"{election_ms}ms"
            self.settings["heartbeat"] = f"{election_ms // 5}ms"
            self.notes.append("election_timeout: lowered to a quarter of the shortest session")

    def _convert_limits(self) -> None:
        for theirs, ours, unit in _NUMBERS:
            if number := self._number(theirs):
                self.settings[ours] = f"{number}{unit}"
        listed = {word.strip() for word in self._take("4lw.commands.whitelist").split(",")}
        known = {word.decode() for word in WORDS} - {"kill"}
        # ZooKeeper always answers srvr, and isro if read-only mode is enabled.
        is_read_only = self._left.get("readonlymode.enabled", "").lower() == "true"
        words = listed & known | ({"srvr", "isro"} if is_read_only else {"srvr"})
        self.settings["four_letter_words"] = "*" if "*" in listed else ",".join(sorted(words))
        if not listed & {"*", "mntr"}:
            self.notes.append("four_letter_words: add mntr for `quorate status`")

    def _convert_access(self) -> None:
        self.settings["reconfig"] = "on" if self._is_on("reconfigEnabled") else "off"
        if self._is_on("readonlymode.enabled"):
            self.settings["read_only"] = "on"
        for theirs, ours in _TEXTS:
            if text := self._take(theirs):
                self.settings[ours] = text
        keys = [key for key in self._left if key.partition(".")[0] == "superUser"]
        users = [f"sasl:{name}" for key in keys if (name := self._take(key))]
        if subject := self._take("X509AuthenticationProvider.superUser"):
            users.append(f"x509:{subject}")
        if users:
            self.settings["superusers"] = "; ".join(users)
        is_enforced, schemes = (
            self._is_on("enforce.auth.enabled"),
            self._take("enforce.auth.schemes"),
        )
        if self._is_on("sessionRequireClientSASLAuth"):
            is_enforced, schemes = True, "sasl"
        if is_enforced and not schemes:
            raise UsageError("enforce.auth.enabled is true; set enforce.auth.schemes too")
        if is_enforced:
            self.settings["require_auth"] = schemes

    def _convert_tls(self) -> None:
        dials, accepts_both = self._is_on("sslQuorum"), self._is_on("portUnification")
        if self._left.get("quorum.auth.serverRequireSasl", "").lower() == "true":
            dials, accepts_both = True, False  # strangers stay out, by certificates instead
        if dials or accepts_both:
            both = "dial" if dials else "accept"
            self.settings["peer_tls"] = both if accepts_both else "require"
            self._name_files("tls", "node")
            self.warnings.append(
                "ssl.quorum.*: create tls_cert, tls_key and tls_ca as docs/operations/security.md "
                "describes"
            )
        if self.settings.keys() & {"client_tls_listen", "admin_tls"}:
            mode = self._take("ssl.clientAuth").lower()
            self.settings["client_tls"] = "on" if mode in ("none", "want") else "mutual"
            self._name_files("client_tls", "clients")
            self.warnings.append(
                "ssl.*: export the key store and the trust store as the PEM files client_tls_cert, "
                "client_tls_key and client_tls_ca"
            )
            if mode == "want":
                self.warnings.append(
                    'ssl.clientAuth: want is not supported; x509 needs client_tls = "mutual"'
                )

    def _name_files(self, prefix: str, name: str) -> None:
        for part in ("cert", "key", "ca"):
            self.settings[f"{prefix}_{part}"] = f"/etc/quorate/{name}-{part}.pem"

    def _explain_rest(self) -> None:
        for key, value in self._left.items():
            row = counterpart(key)
            if row is None:
                self.warnings.append(f"{key:.80}: not a known setting of ZooKeeper; left out")
            else:
                (self.notes if row.is_harmless(value) else self.warnings).append(
                    f"{key}: {row.text}"
                )

    def _check(self) -> None:
        """Apply a node's own checks, except to files: they may be on another machine."""
        gathered = gather({}, {})
        for key, value in self.settings.items():
            if BY_KEY[key].is_path:
                gathered.values[BY_KEY[key].field] = value
            else:
                gathered.take(BY_KEY[key], value, key, key)
        try:
            gathered.complete()
        except SettingsError as error:
            self.warnings += [
                f"a node refuses this: {each}" for each in gathered.problems or [error]
            ]


def _quoted(value: str) -> str:
    """A TOML string; unlike JSON, TOML also forbids DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")
