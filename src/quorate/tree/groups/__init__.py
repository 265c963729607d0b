"""What a tree needs as one group of several (docs/internals/groups-protocol.md)."""
