"""Locks, elections, groups and shared values (docs/locks.md). ``core`` has their pure logic."""
