"""``quorate access`` refuses bad arguments before it connects."""

import pytest
from click.testing import CliRunner

from quorate.cli.access import group
from quorate.errors import UsageError


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("grant /a", "name an identity"),
        ("grant /a shop", "sasl:USER"),
        ("grant /a sasl:shop:r", "is not an identity"),
        ("grant /a sasl:a,sasl:b", "blanks between"),
        ("grant /a digest:bob:password", "USER:HASH"),
        ("grant /a x509:shop", "CN=NAME"),
        ("grant /a sasl:a --quota 100", "has no unit"),
        ("grant /a sasl:a --quota 1MiB,50,000", "not a whole number"),
        ("user add a:b", "not a user name"),
        ("user add super", "every sasl entry"),
        ("user add a --password-stdin", "the password alone"),
        ("user rotate a --finish --password-stdin", "sets no password"),
        ("show --servers 127.0.0.1:1/shop", "remove the chroot"),
    ],
)
def test_a_bad_argument_gets_advice(line, advice, monkeypatch):
    """A slip must not become a grant that names nobody."""
    monkeypatch.setattr(group, "connect", None)
    with pytest.raises(UsageError, match=advice):
        CliRunner().invoke(group.command, line.split(), input="", catch_exceptions=False)
