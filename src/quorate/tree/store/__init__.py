"""How znodes are kept: in memory, in the digest and in snapshots."""
