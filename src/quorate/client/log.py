"""What the client reports to the loggers ``quorate.client`` and ``quorate.work``.

Closing logs nothing: a signal handler may close the blocking client while the interrupted thread
holds a logging handler's lock.
"""

import logging
import traceback
import weakref

from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.recipes.parties import MemberCore
from quorate.client.core.session import SessionCore
from quorate.client.values import Session, State

logger = logging.getLogger("quorate.client")
logger.addHandler(logging.NullHandler())

work_logger = logging.getLogger("quorate.work")
"""Logs background failures that reach no caller. It has no handler, so Python prints them."""


def report_trial(failure: Exception) -> None:
    """Log that a node has refused a changed password."""
    warn("password_file has changed, but the client keeps the old password: %s", failure)


def warn(message: str, *arguments: object) -> None:
    """Log a background failure. An exception from a log handler is only printed."""
    try:
        work_logger.warning(message, *arguments)
    except Exception:
        traceback.print_exc()


class SessionLog:
    """Logs each change of one session once."""

    def __init__(self) -> None:
        self._session = Session(0, 0)
        self._failure = ""
        self._is_refused = False
        self._reported: weakref.WeakSet[Participant] = weakref.WeakSet()

    def report(self, core: SessionCore, states: list[State], changed: list[Participant]) -> None:
        """Log state changes and lost holds. An exception from a log handler is only printed."""
        try:
            self._report(core, states, changed)
        except Exception:
            traceback.print_exc()

    def _report(self, core: SessionCore, states: list[State], changed: list[Participant]) -> None:
        if core.is_closing:
            if core.failure is not None and states:
                logger.error("closed: %s", core.failure)
            return
        for state in states:
            if state is State.CONNECTED:
                self._connected(core)
            elif state is State.SUSPENDED:
                logger.warning("disconnected from %s; reconnecting", core.last_failure)
            else:
                logger.warning("session %#x has expired; opening a new one", self._session.id)
        if core.refusal is not None and not self._is_refused:
            self._is_refused = True
            # Jobs, watches and workers go on waiting, so perhaps no caller gets the error.
            is_running = self._session.id and not core.settings.is_supervisor
            (work_logger if is_running else logger).error("cannot connect to %s", core.refusal)
        if not states and self._failure not in ("", core.last_failure):
            logger.info("cannot connect to %s", core.last_failure)
        self._failure = core.last_failure
        for each in changed:
            reason = each.error or (each.lost if isinstance(each, ContenderCore) else "")
            if isinstance(each, MemberCore) and not (reason := reason or each.denial or ""):
                self._reported.discard(each)  # it has joined again
            if reason and each.was_granted and each not in self._reported:
                self._reported.add(each)
                logger.warning("lost the hold on %s: %s", each.parent, reason)

    def _connected(self, core: SessionCore) -> None:
        session, asked_ms = core.session, core.settings.timeout_ms
        logger.info("connected to %s in session %#x", core.endpoint, session.id)
        if session.timeout_ms not in (asked_ms, self._session.timeout_ms):
            logger.warning(
                "the service granted a session timeout of %d ms instead of %d ms",
                session.timeout_ms,
                asked_ms,
            )
        self._session, self._is_refused = session, False
