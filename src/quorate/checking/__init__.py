"""Checks histories of any system for linearizability."""
