"""TLS and secrets: certificates, peer identity, SASL users and reloading of their files."""
