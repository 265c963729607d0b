"""The certificates and the login that secured clusters and their clients share."""

import ssl
from typing import NamedTuple

USER = "app"


class Credentials(NamedTuple):
    """A client's files, in PEM, and the password of ``USER``. Without TLS, ``ca`` is empty."""

    ca: str
    cert: str
    key: str
    password: str

    def context(self) -> ssl.SSLContext:
        """It verifies the server, and shows the client's certificate."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context
