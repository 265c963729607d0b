"""``quorate import``: copy a live ZooKeeper's tree and follow it, or copy a subtree of a backup."""
