"""Machines that run the replicas of groups, and their coordinator. Nothing here does I/O."""
