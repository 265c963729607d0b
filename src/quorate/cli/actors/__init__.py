"""``quorate actors`` and ``quorate worker --check``: what the znodes of actors hold."""
