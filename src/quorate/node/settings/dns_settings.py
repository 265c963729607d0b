"""Settings of the name service (docs/operations/dns.md)."""

import re
from importlib.util import find_spec
from typing import Any, Final

from quorate.errors import SettingsError
from quorate.node.security.settings import parse_listen
from quorate.node.settings.setting import OneOf, Setting


def _parse_zone(text: str) -> str:
    zone = text.strip().lower().removesuffix(".") + "."
    if len(zone) > 128 or not re.fullmatch(r"([a-z0-9_-]{1,63}\.)+", zone):
        raise SettingsError(f"{text!r:.80} is not a short domain name such as quorate.example.org")
    return zone


DNS_SETTINGS: Final = (
    Setting(
        "dns_listen",
        parse_listen,
        "none",
        "HOST:PORT,...",
        "Addresses for DNS queries about members, leaders and nodes (needs the extra dns).",
    ),
    Setting("dns_zone", _parse_zone, "quorate.", "NAME", "Domain that --dns-listen answers for."),
    Setting(
        "dns_names",
        OneOf("all", "nodes"),
        None,
        "all|nodes",
        "What DNS shows: all that world may read, or only the nodes (default: all; must be given "
        "if clients have to authenticate).",
    ),
    Setting.duration("dns_ttl", "0s", "How long resolvers may cache a DNS answer."),
    Setting.count(
        "dns_rate_max", "1000", "Maximum DNS queries per second; a large answer counts as several."
    ),
)


def require_dns_extra(flag: str) -> None:
    """Raise SettingsError if dnspython is missing."""
    if find_spec("dns") is None:
        raise SettingsError(f"{flag} needs an extra: pip install 'quorate-raft[dns]'")


def complete_dns(known: dict[str, Any]) -> None:
    """Check the parsed values, and fill in ``dns_names``."""
    if known["dns_listen"]:
        require_dns_extra("--dns-listen")
        if known["dns_ttl_ms"] % 1000 or known["dns_ttl_ms"] > 86_400_000:
            raise SettingsError("--dns-ttl must be whole seconds, and at most 24h")
        if known["dns_rate_max"] < 1:
            raise SettingsError("--dns-rate-max must be at least 1")
        is_mutual = known["tls"].client_tls_listen and known["tls"].client_tls == "mutual"
        is_closed = known["required_schemes"] or (is_mutual and not known["listen"])
        if is_closed and not known["dns_names"]:
            raise SettingsError(
                "clients must authenticate, but --dns-listen answers anybody; give --dns-names all "
                "to publish the notes that world may read, or --dns-names nodes"
            )
    known["dns_names"] = known["dns_names"] or "all"
