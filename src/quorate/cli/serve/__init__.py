"""``quorate serve``: one node."""
