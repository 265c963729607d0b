"""``quorate actors``: shows actors and their failed jobs, from their znodes and without a class."""
