"""Group membership: track which workers are alive.

Each worker has an ephemeral znode, which lives as long as its session. A client that watches the
parent sees workers join and leave, even by crashing. This program uses the blocking client.
"""

from __future__ import annotations

import sys

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
PATH = "/examples/workers"


def main(hosts: str) -> None:
    """Let two workers join and one of them leave."""
    with (
        quorate.connect_sync(hosts) as observer,
        quorate.connect_sync(hosts) as ann,
        quorate.connect_sync(hosts) as bob,
    ):
        observer.ensure(PATH)
        with observer.watch(PATH, recursive=True) as events:
            ann.create(f"{PATH}/ann", b"machine 7", ephemeral=True)
            print("came:", next(events).path)
            bob.create(f"{PATH}/bob", b"machine 9", ephemeral=True)
            print("came:", next(events).path)
            bob.close()
            print("went:", next(events).path)
            print("still there:", observer.children(PATH))
        observer.delete(PATH, recursive=True)


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else HOSTS)
