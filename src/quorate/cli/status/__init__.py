"""``quorate status``: the health of a cluster."""
