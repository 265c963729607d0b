"""Keeps the operator of a rehearsal to the commands and settings that the manual gives."""

import re
from collections.abc import Iterable

from support import ROOT


def missing(page: str, command: str = "", settings: Iterable[str] = ()) -> list[str]:
    """What a page of docs/operations does not show, of a command line and of settings.

    A command's words are those before its first value, which is written ``{}``, and its options.
    """
    text = " ".join((ROOT / "docs" / "operations" / f"{page}.md").read_text("utf-8").split())
    words = re.match(r"[a-z][a-z ]*[a-z]|", command)[0]
    patterns = [f"quorate {words}"] * bool(words) + re.findall(r"(?<= )-[\w-]+", command)
    absent = [each for each in patterns if not re.search(rf"(?<![\w-]){each}(?![\w-])", text)]
    spellings = lambda key: (f"`{key}`", f"{key} = ", f"--{key.replace('_', '-')} ")
    return absent + [key for key in settings if not any(it in text for it in spellings(key))]
