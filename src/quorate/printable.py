"""Keeps other people's text from acting on a terminal, or from passing for a line of a log."""


def printable(text: str) -> str:
    """Escape control characters, line breaks and whatever else is invisible."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def printable_lines(text: str, indent: str = "") -> str:
    """Like ``printable``, but keep line feeds, and put ``indent`` behind each."""
    return f"\n{indent}".join(map(printable, text.split("\n")))
