"""Writes ``quorate.client.sync`` from the asyncio client, so that there is one client to maintain.

    python tools/sync_twin.py

``test_sync_twin.py`` compares. Whoever changes the client runs this and commits both.
"""

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
SOURCE = ROOT / "src" / "quorate" / "client"
RECIPES = sorted(f"recipes/{path.name}" for path in (SOURCE / "recipes").glob("*.py"))
NAMES = ("client.py", "feed.py", "snapshot.py", "transaction.py", "watch.py", *RECIPES)
HEAD = "# Written by tools/sync_twin.py from client/{name}: change that one.\n"

RULES = (
    (r"    def __await__.*\n.*\n\n", ""),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
    (r"\bCoroutine\[Any, Any, ([\w |]+)\]", r"\1"),
    (r"-> Handle\[T\]", "-> T"),  # a blocking handle has the signatures of the plain class
    (r"-> S: ", "-> Handle[S]: "),  # and not the awaitable ones of a Shared
    (r"(->|handle:) A\b", r'\1 "ActorHandle[A]"'),  # an actor's own signatures are awaitable
    (r"  # noqa: F401 - for the blocking twin", ""),
    (r"\basync def\b", "def"),
    (r"\basync with\b", "with"),
    (r"\basync for\b", "for"),
    (r"\bawait ", ""),
    (r"\b__a(enter|exit|iter|next)__\b", r"__\1__"),
    (r"\bStopAsyncIteration\b", "StopIteration"),
    (
        r"\bquorate\.client\.(caller|client|engine|feed|jobs\.worker|recipes|snapshot|transaction|watch)\b",
        r"quorate.client.sync.\1",
    ),
    (r"\bas many tasks\b", "as many threads"),
)
"""What makes blocking code of asyncio code: patterns and what takes their place."""


def translate(text: str, used: Counter[str] | None = None) -> str:
    """The text of a module of the asyncio client as its twin has it."""
    for pattern, instead in RULES:
        text, count = re.subn(pattern, instead, text)
        if used is not None:
            used[pattern] += count
    return text


def formatted(text: str) -> str:
    """Names and lines got another length: sort and lay them out as ruff does."""
    ruff = Path(sys.executable).with_name("ruff")
    for arguments in (["check", "--quiet", "--select", "I,F401", "--fix"], ["format"]):
        command = [
            str(ruff),
            *arguments,
            "--stdin-filename",
            str(SOURCE / "sync" / "client.py"),
            "-",
        ]
        done = subprocess.run(command, input=text, capture_output=True, text=True, check=True)
        text = done.stdout
    return text


def twin(name: str) -> str:
    """What the twin of a file should be."""
    text = (SOURCE / name).read_text(encoding="utf-8")
    return formatted(HEAD.format(name=name) + translate(text))


if __name__ == "__main__":
    for file in NAMES:
        (SOURCE / "sync" / file).write_text(twin(file), encoding="utf-8")
