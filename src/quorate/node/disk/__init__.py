"""Disk I/O threads, and monitors of disk latency, free space and corruption."""
