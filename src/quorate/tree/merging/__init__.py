"""Merging values in the tree."""
