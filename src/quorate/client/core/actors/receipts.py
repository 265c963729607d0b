"""Idempotency keys. Each one that was used has a *receipt*: a znode in its actor's partition.

Invariants:
    * the transaction that saves a call, or stores a message, also creates the receipt. A znode is
      created only once, so a stale look-up costs at most a run that is not saved
    * only the nodes remove a receipt, by its TTL, so no client's clock can shorten its life
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import Store
from quorate.client.core.actors.wire import RECEIPT_BYTES
from quorate.client.errors import NodeExists
from quorate.errors import QuorateError, UsageError
from quorate.objects import codec
from quorate.objects.value_codec import EXACT, untyped
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import RECEIPTS, Actor, folder_of
from quorate.protocol.actor_records import Receipt

if TYPE_CHECKING:
    from quorate.objects.interface import Method

KEEP_MS: Final = 24 * 3_600_000
REUSED: Final = (
    "its idempotency key was already used: an earlier request with it was accepted, and may have "
    "taken effect. That one had another method or other arguments, or only one of the two is a "
    "message; this request has not run"
)


def receipt_for(kind: str, key: str, idempotency_key: object) -> bytes:
    """What names the receipt of an idempotency key; empty for None. Raises UsageError."""
    if idempotency_key is None:
        return b""
    # An empty one is usually a missing header, and would make all requests one.
    if not isinstance(idempotency_key, str) or not idempotency_key:
        raise UsageError(
            f"idempotency_key is a str that is not empty, or None; not {idempotency_key!r}"
        )
    return _digest([kind, key, idempotency_key.encode(errors="surrogatepass")])


def fingerprint_of(asked: bytes, method: Method | None, *, is_message: bool) -> bytes:
    """Two hashes of a request: of its bytes, and of what they mean to this code's ``method``.

    The second survives an edit of the sender's code, and the first one of the receiver's.
    """
    name, _, body = asked.partition(b" ")
    exact = _digest([is_message, asked])
    try:
        return exact + (_digest([is_message, name, method.meaning(body)]) if method else exact)
    except Exception:  # garbled arguments may raise anything; their method will refuse them
        return exact + exact


def is_repeat(first: Receipt, fingerprint: bytes) -> bool:
    """Whether a request asks for the same as the first one with its key."""
    old, new, half = first.fingerprint, fingerprint, RECEIPT_BYTES
    return old[:half] == new[:half] or old[half:] == new[half:]


def untyped_arguments(body: bytes) -> Any:
    """Decode a call's arguments without the user's classes: by name, or as a list."""
    if body[:1] != EXACT:
        return codec.decode(body)
    return {name: untyped(part) for name, part in codec.decode(body[1:]).items()}


def _digest(value: object) -> bytes:
    return blake2b(records.encode(value), digest_size=RECEIPT_BYTES).digest()


def look_up(
    store: Store, actor: Actor, names: Sequence[str]
) -> Steps[dict[str, Receipt | None] | QuorateError]:
    """Read receipts, by name; None for an unused key. Return the error if none could be created.

    Their folder is made here, so that a class which uses no keys needs no room for it.
    """
    folder = folder_of(actor.kind, actor.partition, RECEIPTS)
    parent, *znodes = yield from store.read(requests.get, folder, *map(actor.receipt, names))
    if parent is None:
        (answer,) = yield from store.send_retrying(lambda: [store.creation(folder)])
        if isinstance(answer, QuorateError) and not isinstance(answer, NodeExists):
            return answer
    return {
        name: None if znode is None else records.decode(znode.data, Receipt) or Receipt(b"")
        for name, znode in zip(names, znodes, strict=True)
    }


def creation(store: Store, actor: Actor, name: str, receipt: Receipt) -> requests.Request[Any]:
    """The operation of a transaction that uses a key up."""
    at = store.at(actor.receipt(name))
    part = requests.create_part(at[0], records.encode(receipt), store.acl, ttl_ms=KEEP_MS)
    return requests.create(part, *at)
