"""A switch at feature level 1: the code that it names, and the conversion of all objects."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from quorate.errors import ClassMissing, InvariantBroken
from quorate.objects.active import not_given
from quorate.objects.wire import pack_call

if TYPE_CHECKING:
    from quorate.migration.level1.classes import Level1Class
    from quorate.objects.classes import ObjectClass
    from quorate.objects.host import Host


def find_class(
    host: Host, name: bytes, version: int, fingerprint: int, conversion: int = 0
) -> Level1Class:
    """Return this version of a class among those that a node offers or has kept.

    Raises:
        ClassMissing: the node does not have it, and must stop.
    """

    def among(newest: ObjectClass | None) -> Level1Class | None:
        for kind in newest.versions() if newest else ():
            old = kind.level1 if kind.version == version else None
            if old and old.fingerprint == fingerprint and conversion in (0, old.conversion):
                return old
        return None

    found = among(host.classes.get(name))
    if found is None and host.find_kept is not None:
        found = among(host.find_kept(name, fingerprint, is_level_1=True))
    if found is not None:
        return found
    if name not in host.classes:
        raise not_given(name, version)
    raise ClassMissing(
        f"the cluster's data needs {name.decode()} version {version} as release 7f81bcd ran "
        "it, and this node has other code. Upgrade quorate on all nodes first, with the class "
        "as it was; then edit it (docs/operations/compatibility.md#upgrading)"
    )


def convert_all(
    kind: Level1Class, instances: Mapping[bytes, Any], zxid: int, time_ms: int, date_ms: int
) -> dict[bytes, Any] | None:
    """The converted objects by path; None if one cannot be converted. Changes nothing."""
    converted: dict[bytes, Any] = {}
    for path in sorted(instances):
        seed = (zxid << 32 | len(converted)) & (2**64 - 1)
        call = pack_call(b"upgrade ", time_ms, date_ms, seed)
        try:
            converted[path] = instances[path].upgraded(kind, call)
        except MemoryError, InvariantBroken:
            raise
        except Exception:
            return None
    return converted
