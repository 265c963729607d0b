"""Replicated objects in the tree: their calls, classes and audits."""
