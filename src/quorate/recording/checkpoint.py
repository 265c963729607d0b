"""The boundary of a recorded server: what it asks of the outside, and its checkpoints.

The server calls out for random numbers, to check credentials and to answer four-letter words. The
answers are recorded, and a replay gives them back. So a replay needs no password and no user file.

A checkpoint is the image of the server without these functions and without credentials. It
holds a replicated object as a base and the calls since, and its class by name (``objects.py``).
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from quorate.consensus.engine import Draw
from quorate.protocol.connection import ClientConnection
from quorate.protocol.four_letter import View
from quorate.protocol.listings import Listings
from quorate.recording.credentials import CredentialFilter, without_credentials
from quorate.recording.image import Fields, ImageError, ImageWriter, constants, decode, encode
from quorate.recording.objects import Classes, Given, RecordedObjects, transient
from quorate.recording.recorded_server import RecordedServer
from quorate.recording.tape import ANSWER, FOLD, Tape
from quorate.service.access.authenticator import Credentials
from quorate.service.client import Client
from quorate.service.groups.client import GroupClient
from quorate.service.server import CoordinationServer
from quorate.service.settings import ServiceSettings

_T = TypeVar("_T")
_OUTSIDE = ("draw", "random_bytes", "prove", "format", "info", "find_user", "find")


class _RecordedListings:
    """Records the one question of monitoring that changes a field."""

    def __init__(self, inner: Listings, tape: Tape) -> None:
        self.inner = inner
        self._tape = tape

    def digest(self) -> tuple[int, int] | None:
        self._tape.add(FOLD)
        return self.inner.digest()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)


class Source:
    """A server whose inputs go to a tape. Takes the arguments of ``CoordinationServer``."""

    def __init__(
        self, *, draw: Draw, random_bytes: Callable[[int], bytes], **arguments: Any
    ) -> None:
        self.tape = Tape()
        self._draw = self._recorded(draw)
        self._random_bytes = self._recorded(random_bytes)
        self._objects = RecordedObjects(self.tape, arguments["settings"])
        arguments["settings"] = self._objects.settings
        self.server = RecordedServer(draw=self._draw, random_bytes=self._random_bytes, **arguments)
        self.server.record_to(self.tape)
        service = self.server.service
        service.words.format = self._recorded(service.words.format)
        service.words.view.held = _RecordedListings(service.words.view.held, self.tape)
        self._check_credentials = service.authenticator.prove
        service.authenticator.prove = self._prove

    def _recorded(self, ask: Callable[..., _T]) -> Callable[..., _T]:
        def recorded(*arguments: object) -> _T:
            answer = ask(*arguments)
            self.tape.add(ANSWER, data=encode(answer))
            return answer

        return recorded

    def _prove(self, credentials: Credentials, address: str, frame: bytes) -> Any:
        identities = self._check_credentials(credentials, address, frame)
        self.tape.add(ANSWER, data=encode((identities, credentials)))
        return identities

    @property
    def may_checkpoint(self) -> bool:
        """False during a snapshot, whose generators have no image."""
        return not self.server.replica.statistics().snapshot_running

    def write_checkpoint(self, emit: Callable[[bytes], None]) -> None:
        """Emit the checkpoint in chunks; the server does not change.

        Raises:
            ImageError: the server holds something that cannot be recorded.
        """
        words, authenticator = self.server.service.words, self.server.service.authenticator
        host = self.server.service.tree.host
        outside = (
            *(self._draw, self._random_bytes, authenticator.prove),
            *(words.format, words.view.info, authenticator.find_user),
            host.find_kept,
        )
        given = self._objects.by_name()
        given.update(zip(_OUTSIDE, outside, strict=True))
        edits = {kind: partial(_emptied, kind, empty) for kind, empty in transient().items()}
        ImageWriter(emit, given, constants(), _EDITS | edits).write(self.server)


def _emptied(kind: type, empty: Callable[[], Fields], fields: Fields) -> type:
    fields.update(empty())
    return kind


def _plain_server(fields: Fields) -> type:
    del fields["_tape"], fields["_filters"]
    return CoordinationServer


def _plain_view(fields: Fields) -> type:
    fields["held"] = fields["held"].inner
    return View


def _without_secrets(fields: Fields) -> type:
    fields["super_digest"], fields["groups_secret"] = "", b""
    return ServiceSettings


def _without_waiting_credentials(kind: type, fields: Fields) -> type:
    for queue in ("pending", "held"):
        fields[queue] = deque(
            tuple(without_credentials(part) if type(part) is bytes else part for part in request)
            for request in fields[queue]
        )
    if fields["unparsed"]:
        is_connected, begun = fields["bytes_in"].position()
        following = CredentialFilter(is_connected)
        following.filter(begun)
        fields["unparsed"] = [following.filter(chunk) for chunk in fields["unparsed"]]
    return kind


def _without_partial_credentials(fields: Fields) -> type:
    if fields["_connected"]:
        fields["_held"] = bytearray(without_credentials(bytes(fields["_held"])))
    return ClientConnection


_EDITS: dict[type, Callable[[Fields], type]] = {
    RecordedServer: _plain_server,
    View: _plain_view,
    ServiceSettings: _without_secrets,
    **{kind: partial(_without_waiting_credentials, kind) for kind in (Client, GroupClient)},
    ClientConnection: _without_partial_credentials,
}


class CheckpointLoader:
    """Loads servers that get the recorded answers.

    Args:
        answer: returns the next recorded answer.
        classes: those that the node ran.
    """

    def __init__(self, answer: Callable[[], Any], classes: Classes) -> None:
        self._answer = answer
        self._given = Given(classes)
        self._given.update(
            dict.fromkeys(_OUTSIDE, lambda *_: answer()),
            prove=self._prove,
            find=lambda *_, **__: self._given.found_class(answer()),
        )

    def _prove(self, credentials: Credentials, _address: str, _frame: bytes) -> Any:
        identities, after = self._answer()
        for name in Credentials.__slots__:
            setattr(credentials, name, getattr(after, name))
        return identities

    def load(self, image: bytes) -> CoordinationServer:
        """The server of a checkpoint.

        Raises:
            ImageError: it is malformed, or does not fit this release.
        """
        server = decode(image, self._given)
        if not isinstance(server, CoordinationServer):
            raise ImageError("it does not hold a server")
        return server
