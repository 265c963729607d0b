"""``quorate shell``: read and change znodes, interactively or from a script."""
