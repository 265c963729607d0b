"""The tree that the load generator fills in (``load/load.c``): its size, paths and values."""

KEYS = 100_000
KEYS_PER_PARENT = 1_000
VALUE_BYTES = 128


def key_name(number: int) -> str:
    """The path of a key, 20 bytes long."""
    return f"/keys/{number // KEYS_PER_PARENT:04}/k{number:08}"
