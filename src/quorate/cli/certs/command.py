"""``quorate certs``: generate TLS certificates for development."""

from pathlib import Path

import click

from quorate.cli.common.options import DIRECTORY
from quorate.cluster.addresses import parse_address
from quorate.errors import SettingsError, UsageError
lazy from quorate.cli.certs.dev_authority import make_certificates

_NODES_MAX = 99


@click.group("certs")
def command() -> None:
    """Generate TLS certificates for development."""


@command.command("dev", short_help="Create a development CA and certificates.")
@click.option(
    "--dir",
    "directory",
    default="./quorate-certs",
    show_default=True,
    type=DIRECTORY,
    help="Output directory.",
)
@click.option(
    "--nodes",
    default="3",
    show_default=True,
    metavar="N|ID=HOST,...",
    help="How many nodes on this machine, or which nodes on which hosts.",
)
@click.option(
    "--days",
    default=365.0,
    show_default=True,
    type=click.FloatRange(0, 3650, min_open=True),
    help="Validity period in days.",
)
def dev(directory: Path, nodes: str, days: float) -> None:
    """Create a CA and certificates for nodes and clients. For development only.

    Not for production: the CA's key is stored beside the certificates, without a passphrase. An
    existing CA is kept, so running this again renews the certificates; running nodes reload them
    automatically.
    """
    members = parse_nodes(nodes)
    authority = make_certificates(directory, members, days)
    verb = "made" if authority.is_new else "kept"
    first = authority.pair(f"node-{min(members)}")
    client = authority.pair("client")
    click.echo(
        f"{verb} the authority in {authority.own.cert}; new certificates for "
        f"{len(members)} nodes and for clients, valid for {days:g} days\n"
        "for development only: anyone who can read this directory can impersonate any node\n\n"
        f"a node:   --tls-ca {authority.own.cert} --tls-cert {first.cert} --tls-key {first.key}\n"
        f"kazoo:    KazooClient(HOSTS, use_ssl=True, ca={str(authority.own.cert)!r},\n"
        f"                      certfile={str(client.cert)!r}, keyfile={str(client.key)!r})\n"
        "a whole cluster: quorate up --tls"
    )


def parse_nodes(text: str) -> dict[int, str]:
    """Read ``3`` or ``1=a.example,2=10.0.0.2`` into hosts by node id.

    Raises:
        UsageError: it is neither.
    """
    if text.strip().isdecimal():
        count = int(text)
        if not 1 <= count <= _NODES_MAX:
            raise UsageError(f"--nodes: {count} nodes; 1 to {_NODES_MAX} are possible")
        return dict.fromkeys(range(1, count + 1), "")
    members: dict[int, str] = {}
    for item in text.split(","):
        number, equals, host = item.strip().partition("=")
        if not equals or not number.isdecimal() or not int(number) or not host:
            raise UsageError(f"--nodes: {item.strip()!r} is not ID=HOST; or give a number of nodes")
        members[int(number)] = _host_of(host)
    return members


def _host_of(text: str) -> str:
    """The host; a port, as in ``--cluster``, is ignored."""
    try:
        return parse_address(text).host
    except SettingsError:
        return text.strip("[]")
