"""``quorate actors`` and ``quorate worker --check``: looking at actors, and changing them."""
