"""``quorate groups``: the groups of a namespace, their paths and their machines."""
