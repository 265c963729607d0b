"""``quorate log``: offline inspection of a data directory."""
