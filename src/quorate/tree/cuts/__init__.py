"""Cuts, and the views in which a client's snapshot reads the tree as of a cut."""
