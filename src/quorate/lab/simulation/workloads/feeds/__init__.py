"""The workloads ``feeds`` and ``feeds-in-groups``: mirrors of a subtree that keeps changing."""
