"""The replicated state: znodes, sessions, ACLs, quotas and watches.

``tree.py`` is the entry point; ``state.py`` holds the data, ``reads.py``, ``requests.py`` and
``writes.py`` answer requests, ``store/snapshot.py`` and ``store/restore.py`` copy it to disk and
back. All of it is deterministic: every replica that applies the same log has the same tree.
"""
