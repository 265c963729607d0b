"""Simulated machines that carry the replicas of several groups."""
