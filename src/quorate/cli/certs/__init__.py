"""``quorate certs``: certificates for development."""
