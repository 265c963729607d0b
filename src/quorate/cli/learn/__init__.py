"""``quorate learn``."""
