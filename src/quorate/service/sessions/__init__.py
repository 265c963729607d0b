"""How sessions begin and end: handshakes, timeouts and expiry."""
