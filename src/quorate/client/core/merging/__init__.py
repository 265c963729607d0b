"""The replicas of merging values in one client (docs/merging.md)."""
