"""The subject of a certificate, compared with what Java 17's ``X500Principal.getName()`` gave."""

import contextlib
import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from hypothesis import given
from hypothesis import strategies as st

from quorate.errors import RemoteProtocolError
from quorate.protocol.x509 import subject_of

KEY = ec.generate_private_key(ec.SECP256R1())
NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)


def certificate(*names: tuple[tuple[x509.ObjectIdentifier, str], ...]) -> bytes:
    """A certificate whose subject has these relative names, most general first."""
    subject = x509.Name(
        [x509.RelativeDistinguishedName([x509.NameAttribute(*pair) for pair in n]) for n in names]
    )
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "somebody else")]))
        .public_key(KEY.public_key())
        .serial_number(1)
        .not_valid_before(NOW)
        .not_valid_after(NOW + dt.timedelta(days=1))
        .sign(KEY, hashes.SHA256())
    )
    return made.public_bytes(serialization.Encoding.DER)


@pytest.mark.parametrize(
    ("names", "text"),
    [
        (
            [
                [(NameOID.COUNTRY_NAME, "DE")],
                [(NameOID.ORGANIZATION_NAME, "Example, Inc.")],
                [(NameOID.COMMON_NAME, "anna")],
            ],
            "CN=anna,O=Example\\, Inc.,C=DE",
        ),
        (
            [
                [(NameOID.DOMAIN_COMPONENT, "org")],
                [(NameOID.USER_ID, "u1")],
                [(NameOID.EMAIL_ADDRESS, "a@b.c")],
                [(NameOID.SERIAL_NUMBER, "17")],
            ],
            "2.5.4.5=#13023137,1.2.840.113549.1.9.1=#16056140622e63,UID=u1,DC=org",
        ),
        (
            [[(NameOID.COMMON_NAME, ' #a=b+c<d>;"q"\\ x  ')]],
            'CN=\\ \\#a\\=b\\+c\\<d\\>\\;\\"q\\"\\\\ x\\ \\ ',
        ),
        ([[(NameOID.COMMON_NAME, "   ")]], "CN=\\ \\ \\ "),
        ([[(NameOID.COMMON_NAME, "Jürgen 漢字 *_@!")]], "CN=Jürgen 漢字 *_@!"),
        ([[(NameOID.COMMON_NAME, "a\0b")]], "CN=a\\00b"),
        (
            [
                [(NameOID.COMMON_NAME, "two"), (NameOID.ORGANIZATIONAL_UNIT_NAME, "one")],
                [(NameOID.STATE_OR_PROVINCE_NAME, "Bay"), (NameOID.LOCALITY_NAME, "M")],
            ],
            "L=M+ST=Bay,CN=two+OU=one",
        ),
        ([], ""),
    ],
)
def test_a_subject_reads_as_in_java(
    names: list[tuple[tuple[x509.ObjectIdentifier, str], ...]], text: str
) -> None:
    """Order, names of types, escapes, and hex for what has no name: ACLs carry over."""
    assert subject_of(certificate(*names)) == text


def test_names_that_are_no_utf8_stay_apart() -> None:
    """As text with a mark for what cannot be read, both would be one identity to an ACL."""
    plain = certificate([(NameOID.COMMON_NAME, "M?ller")])
    one, other = plain.replace(b"M?ller", b"M\xfcller"), plain.replace(b"M?ller", b"M\xf6ller")
    assert (subject_of(one), subject_of(other)) == ("CN=#0c064dfc6c6c6572", "CN=#0c064df66c6c6572")


@given(st.binary(max_size=60), st.integers(0, 330), st.integers(0, 255))
def test_whatever_the_bytes_it_is_a_subject_or_refused(noise: bytes, at: int, byte: int) -> None:
    """Noise, and a certificate with one byte changed: no other exception, no endless loop."""
    changed = bytearray(WHOLE)
    changed[at % len(changed)] = byte
    for data in (noise, bytes(changed), WHOLE[:at]):
        with contextlib.suppress(RemoteProtocolError):
            assert isinstance(subject_of(data), str)


WHOLE = certificate([(NameOID.COMMON_NAME, "anna")], [(NameOID.EMAIL_ADDRESS, "a@b.c")])
