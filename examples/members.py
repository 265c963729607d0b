"""Group membership: track which workers are alive.

A worker is a member until it leaves the block or dies. This program uses the blocking client.
"""

import sys

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
PATH = "/examples/workers"


def main(hosts: str) -> None:
    """Let two workers join and one of them leave."""
    with quorate.connect_sync(hosts) as ann, ann.members(PATH).join(b"ann"):
        changes = ann.members(PATH).changes()
        print("workers:", next(changes))
        with quorate.connect_sync(hosts) as bob, bob.members(PATH).join(b"bob"):
            print("workers:", next(changes))
        print("workers:", next(changes))


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else HOSTS)
