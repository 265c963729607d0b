"""What a node does as a member of one group of several."""
