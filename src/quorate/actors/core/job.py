"""A unit of work for an actor: a call, a message or an occurrence of a reminder."""

from collections.abc import Callable

from msgspec.structs import replace

from quorate.actors.core.peer import Confirm, Peer
from quorate.client.core.actors.wire import Ask, Joint, Reply, Status
from quorate.objects.wire import failed
from quorate.protocol.actor_records import Letter, Reminder, method_of


class Job:
    """A call (``ask`` is set), a message (``mail`` is its name in the inbox) or a reminder.

    Attributes:
        id: stays the same if the job runs again, on any worker; so does ``date_ms``.
        receipt: names the receipt of a call with an idempotency key. Its repeats have other ids.
        fingerprint: for that receipt; set by ``Batch``.
        name: of a reminder, or of the one that a letter sets again.
        trace: the context of a message's sender; that of a caller is in ``ask``.
        asked: the method's name and its encoded arguments.
        is_suspect: an earlier worker may have crashed while it ran this job; set by its creator.
        is_joined: it is a call that holds its actor for the transaction ``joint``.
        due_ms: when the caller stops waiting, on the monotonic clock.
        lost: the connections that broke during its joined calls; a ``MethodRun`` adds at most one.
        answer: the result of its latest run. ``Batch`` sets this, ``status`` and ``conflicts``.
    """

    receipt = name = ""
    fingerprint = trace = b""

    def __init__(self, name: str, date_ms: int, asked: bytes) -> None:
        self.id, self.date_ms, self.asked = name, date_ms, asked
        self.ask: Ask | None = None
        self.joint: Joint | None = None
        self.letter: Letter | None = None
        self.reminder: Reminder | None = None
        self.mail, self.answer, self.status = "", b"", Status.DONE
        self.is_suspect = self.is_query = self.is_joined = False
        self.due_ms = self.conflicts = 0
        self.lost: dict[int, None] = {}
        self._peer: Peer | None = None
        self._on_reply: Callable[[Ask], None] | None = None  # None once the call is answered

    @staticmethod
    def of_call(ask: Ask, peer: Peer, now_ms: int, on_reply: Callable[[Ask], None]) -> Job:
        """Make the job for a call from ``peer``. ``on_reply`` runs once, when it is answered."""
        job = Job(ask.id, ask.date_ms, ask.asked)
        job.ask, job.joint, job.is_query = ask, ask.joint, ask.is_query
        if ask.joint is not None:
            job.is_joined = True
        elif ask.receipt and not ask.is_query:
            job.receipt = ask.receipt.hex()
        job._peer, job._on_reply = peer, on_reply
        job.is_suspect, job.due_ms = ask.is_repeat and not ask.is_query, now_ms + ask.left_ms
        return job

    @property
    def method(self) -> str:
        """The name of the method that the job runs."""
        return method_of(self.asked)

    @property
    def public_id(self) -> str:
        """``this_call().id``, which all calls with one idempotency key share."""
        return self.receipt or self.id

    @property
    def needs_mark(self) -> bool:
        """Whether the job may have ended a worker: an earlier one, or that of a callee."""
        return self.is_suspect or bool(self.lost)

    @property
    def is_disconnected(self) -> bool:
        """Whether the job is a call whose connection has closed, so that no reply can be sent."""
        return self._peer is not None and self._peer.is_closed

    @property
    def is_answered(self) -> bool:
        """Whether a call has had its reply, as when it was failed to break a deadlock."""
        return self._on_reply is None

    def as_letter(self, reason: str = "") -> Letter:
        """The job as it is stored in a crash mark or in ``failed``, with why it has failed."""
        if self.letter is not None:
            return replace(self.letter, reason=reason, due_ms=0)
        name = "" if self.name == self.method else self.name
        return Letter(self.public_id, self.asked, self.date_ms, reason, self.reminder, name)

    def reply(self, status: Status, answer: bytes = b"", confirm: Confirm | None = None) -> None:
        """Answer the caller. ``confirm`` gets the job's id when the caller confirms receipt."""
        self.send(Reply(0, status, answer), confirm)

    def fail(self, reason: str) -> None:
        """Tell the caller why this attempt had no effect. An earlier one may have been saved."""
        if self.ask is not None and self.ask.is_repeat and not self.is_query:
            self.reply(Status.UNKNOWN, reason.encode(errors="replace"))
        else:
            self.reply(Status.DONE, failed(reason))

    def send(self, reply: Reply, confirm: Confirm | None = None) -> None:
        """Send a reply to the caller; do nothing if the job is no call or is already answered."""
        if self._on_reply is not None and self._peer is not None and self.ask is not None:
            self._on_reply(self.ask)
            self._on_reply, reply.xid = None, self.ask.xid
            self._peer.reply(reply, None if confirm is None else (confirm, self.id))
