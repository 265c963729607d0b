"""What a tree needs as one group of several (docs/groups-protocol.md)."""
