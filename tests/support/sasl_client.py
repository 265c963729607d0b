"""The client's half of SASL DIGEST-MD5, written from RFC 2831 and not from our server."""

import re
from hashlib import md5


def md5_hex(*parts: bytes) -> bytes:
    return md5(b":".join(parts)).hexdigest().encode()


class SaslClient:
    """Answers a challenge; every directive can be given another value.

    Args:
        user, password: as bytes, in whichever encoding a client likes.
    """

    def __init__(self, user: bytes, password: bytes) -> None:
        self.user = user
        self.password = password
        self.confirmation = b""

    def respond(self, challenge: bytes, **changes: bytes | None) -> bytes:
        """The response; ``None`` leaves a directive out."""
        nonce = re.search(rb'nonce="([^"]+)"', challenge)[1]
        realm = re.search(rb'realm="([^"]+)"', challenge)[1]
        fields = {
            "username": self.user,
            "realm": realm,
            "nonce": nonce,
            "cnonce": b"0123456789",
            "nc": b"00000001",
            "qop": b"auth",
            "digest-uri": b"zookeeper/zk-sasl-md5",
        } | {name.replace("_", "-"): value for name, value in changes.items()}
        a1 = md5(b":".join([self.user, realm, self.password])).digest()
        rest = [fields["nonce"] or b"", fields["cnonce"] or b""]
        rest += [fields["authzid"]] if fields.get("authzid") else []
        key = md5_hex(a1, *rest)

        def answer(prefix: bytes) -> bytes:
            request = md5_hex(prefix + (fields["digest-uri"] or b""))
            middle = [fields[name] or b"" for name in ("nonce", "nc", "cnonce")]
            return md5_hex(key, *middle, b"auth", request)

        self.confirmation = b"rspauth=" + answer(b":")
        fields.setdefault("response", answer(b"AUTHENTICATE:"))
        plain = {"nc", "qop", "response"}
        return b",".join(
            name.encode() + (b"=%b" if name in plain else b'="%b"') % value
            for name, value in fields.items()
            if value is not None
        )
