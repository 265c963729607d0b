"""Reads the arguments of ``quorate access`` as people type them."""

import re
import secrets
import sys
from typing import Final

import click

from quorate.cli.common.options import naming
from quorate.client.config.password_file import read_password
from quorate.errors import UsageError
from quorate.node.settings.units import parse_count, parse_size_bytes
from quorate.protocol.access import UNLIMITED, Allowance
from quorate.protocol.identities import bare_id

_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
_IDS: Final = {
    "sasl": "[^:,]+",
    "x509": ".+=.+",
    "digest": "[^:]+:[A-Za-z0-9+/]{22,86}=*",
    "ip": ".+",
    "world": "anyone",
}


def read_path(_context: click.Context, _argument: click.Parameter, text: str) -> bytes:
    """A path, without the slash that a shell's completion appends."""
    return (text.removesuffix("/") or text).encode(errors="surrogateescape")


def read_new_name(_context: click.Context, _argument: click.Parameter, text: str) -> str:
    """A name that fits into a URL and a JAAS file as it is."""
    name = read_name(_context, _argument, text)
    if not _NAME.fullmatch(name):
        raise UsageError(f"{name!r} is not a user name; use up to 64 of a-z, A-Z, 0-9, _, . and -")
    if name == "super":
        raise UsageError("the user super would match every sasl entry of an ACL; use another name")
    return name


def read_name(_context: click.Context, _argument: click.Parameter, text: str) -> str:
    """The name of a user, who may also be written as an identity."""
    return text.removeprefix("sasl:")


def read_identities(
    _context: click.Context, _argument: click.Parameter, texts: tuple[str, ...]
) -> list[tuple[str, str]]:
    """Scheme and id of each."""
    return [_identity(text) for text in texts]


def _identity(text: str) -> tuple[str, str]:
    scheme, _, name = text.partition(":")
    name = bare_id(scheme, name)
    if not (scheme in _IDS and re.fullmatch(_IDS[scheme], name) and name.isprintable()):
        raise UsageError(
            f"{text!r} is not an identity; write sasl:USER, x509:CN=NAME, digest:USER:HASH, "
            "ip:NETWORK or world:anyone, with blanks between several"
        )
    return scheme, name


def read_identity(
    _context: click.Context, _argument: click.Parameter, text: str
) -> tuple[str, str]:
    """One that has a grant. That of a digest may lack its hash, which ``show`` hides."""
    if re.fullmatch("digest:[^:]+", text):
        return "digest", text.removeprefix("digest:")
    return _identity(text)


def read_quota(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> Allowance | None:
    """``SIZE``, ``SIZE,ZNODES`` or ``none``."""
    if text is None:
        return None
    if text == "none":
        return Allowance(UNLIMITED, UNLIMITED)
    size, comma, znodes = text.partition(",")
    with naming("--quota"):
        return Allowance(parse_size_bytes(size), parse_count(znodes) if comma else UNLIMITED)


def new_password(*, from_stdin: bool) -> str:
    """The one line of standard input, or a random password that needs no quoting."""
    if not from_stdin:
        return secrets.token_hex(20)
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True))
    try:
        return read_password(sys.stdin.buffer)
    except ValueError as error:
        raise UsageError(f"standard input cannot be used: {error}") from None
