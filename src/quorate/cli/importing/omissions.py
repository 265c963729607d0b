"""What an import could not copy as what it is, and what the user can do about it."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from quorate.client.errors import shown_path
from quorate.printable import printable

OBJECT: Final = "object"
OBJECT_AT_TARGET: Final = "object_at_target"
MERGING_VALUE: Final = "merging_value"

_ADVICE: Final = {
    OBJECT: "To copy objects, save a backup of the source and import it with --from-backup "
    "(docs/operations/moving-from-zookeeper.md#objects-and-merging-values).",
    OBJECT_AT_TARGET: "Delete the target's objects that are in the way and import again with "
    "--merge, or copy to another path.",
    MERGING_VALUE: "Merging values work only if the target is quorate.",
}


@dataclass(frozen=True, slots=True)
class Omission:
    """One path at which the target does not have what the source has.

    Attributes:
        path: at the source, with the path in ``--from``.
        reason: one of the constants above.
        class_name: of the object; empty for a merging value.
        remark: what the target has in place of an object, if anything.
    """

    path: str
    reason: str
    class_name: str = ""
    remark: str = ""

    def __str__(self) -> str:
        what = {
            OBJECT: f"is an object of class {self.class_name}",
            OBJECT_AT_TARGET: "and all below it: the target has an object of class "
            f"{self.class_name} there, which stays as it is",
            MERGING_VALUE: "is a merging value; the target has its data, but cannot update it",
        }[self.reason]
        remark = f"; {self.remark}" if self.remark else ""
        return f"not copied: {shown_path(self.path)} {printable(what + remark)}"

    def for_json(self) -> dict[str, str]:
        """An item of ``not_copied`` in the output of ``--json``."""
        return {
            "path": self.path,
            "reason": self.reason,
            "class": self.class_name,
            "remark": self.remark,
        }


def advice(omissions: Collection[Omission]) -> str:
    """The message with which the import fails."""
    reasons = {each.reason for each in omissions}
    remedies = " ".join(text for reason, text in _ADVICE.items() if reason in reasons)
    return f"the copy is incomplete: it has everything but the paths named above. {remedies}"
