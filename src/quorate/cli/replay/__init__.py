"""``quorate replay``: recorded nodes, run again offline."""
