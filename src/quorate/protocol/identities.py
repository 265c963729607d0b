"""Reads the ids of ACL schemes as people type them. The tree compares ids exactly."""

import base64
import re
from typing import Final

_SUBJECT_PART: Final = re.compile(r"(\\.)|\s*+([,+=])\s*+|(\s++)", re.DOTALL)


def bare_id(scheme: str, text: str) -> str:
    """An id without blanks around it, or around its separators: ``CN = ops, O = Example``."""
    if scheme == "digest":
        return ":".join(part.strip() for part in text.split(":"))
    if scheme == "ip":
        return "/".join(part.strip() for part in text.split("/"))
    if scheme != "x509":
        return text.strip()
    text = text.lstrip()
    parts: list[str] = []
    at = 0
    for found in _SUBJECT_PART.finditer(text):
        inner = found[3] if found.end() < len(text) else ""
        parts += (text[at : found.start()], found[1] or found[2] or inner)
        at = found.end()
    return "".join(parts) + text[at:]


def hash_bytes(text: str) -> int:
    """The size of the hash in a digest id, given its part after the colon; 0 if it is none."""
    try:
        decoded = base64.b64decode(text, validate=True)
    except ValueError:
        return 0
    return len(decoded) if base64.b64encode(decoded).decode() == text else 0
