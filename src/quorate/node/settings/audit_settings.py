"""Settings for the audit log (docs/reference/audit.md)."""

import os
from pathlib import Path
from typing import Final

from quorate.errors import SettingsError
from quorate.node.settings.setting import Setting

AUDIT_SETTINGS: Final[tuple[Setting, ...]] = (
    Setting.file(
        "audit_log",
        "Append to this file who changed the members and ACLs, as JSON lines (default: none).",
    ),
    Setting.switch(
        "audit_data",
        "off",
        "Write every other change of a znode or an object to --audit-log too, without the data.",
    ),
)


def check_audit(path: Path | None, audit_data: str, data: Path) -> None:
    """Refuse an audit log that is missing, or that the node could not write."""
    if path is None:
        if audit_data == "on":
            raise SettingsError("--audit-data needs --audit-log FILE")
        return
    if path.resolve().is_relative_to(data.resolve()):
        raise SettingsError(f"--audit-log {path} is in --data; choose another directory")
    place = path if os.access(path, os.F_OK) else path.parent
    if not os.access(place, os.W_OK) or path.is_dir():
        raise SettingsError(
            f"--audit-log {path} cannot be written: name a file in a directory that exists and "
            "that this user may write"
        )
