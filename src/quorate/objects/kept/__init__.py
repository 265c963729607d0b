"""Imports an earlier version of a class from the source that a node has kept on its disk."""
