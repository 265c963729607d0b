"""``quorate up``: a local cluster."""
