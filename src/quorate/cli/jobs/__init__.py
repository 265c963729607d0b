"""``quorate jobs``: shows and operates periodic jobs."""
