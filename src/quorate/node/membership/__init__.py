"""Cluster membership: change requests, joining, address changes and removal."""
