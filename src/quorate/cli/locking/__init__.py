"""``quorate lock`` and ``quorate lead``: run a command while a lock is held."""
