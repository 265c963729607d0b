"""What a session remembers of its logins, as *notes* among its identities.

    password   STAMP:USER   it has proved this password of a user of the access policy
    owed       SCHEME       an earlier connection had such a login, and the present one has none yet

Notes travel wherever identities do, and exist only from feature level 3 on. No ACL or grant can
name one, and no client or log is shown one.
"""

from hashlib import sha256
from typing import Final

from quorate.protocol.access import Policy
from quorate.protocol.sasl import Secrets

PASSWORD: Final = "password"  # noqa: S105 - the name of a scheme
OWED: Final = "owed"
OWES_SASL: Final = (OWED, "sasl")

VOID_PASSWORD: Final = (PASSWORD, "")
"""A login with this note logs its session out."""


def without_notes(identities: tuple[tuple[str, str], ...]) -> tuple[tuple[str, str], ...]:
    """The identities that may be shown."""
    return tuple([each for each in identities if each[0] not in (PASSWORD, OWED)])


def password_note(user: str, secrets: Secrets) -> tuple[str, str]:
    """The note for one password; nobody can log in with it."""
    return PASSWORD, f"{sha256(secrets[0]).hexdigest()[:16]}:{user}"


def user_of(note: tuple[str, str]) -> str:
    """Whose password it is."""
    return note[1].partition(":")[2]


def notes_of(policy: Policy, user: str) -> list[tuple[str, str]]:
    """Those of a user's valid passwords, the newest last."""
    return [password_note(user, secrets) for secrets in policy.users.get(user, [])]


def uses_old_password(policy: Policy, identities: tuple[tuple[str, str], ...]) -> bool:
    """Whether the end of a rotation would log these identities out."""
    notes = [each for each in identities if each[0] == PASSWORD]
    return any(note in notes_of(policy, user_of(note))[:-1] for note in notes)


def has_void_password(policy: Policy, identities: tuple[tuple[str, str], ...]) -> bool:
    """Whether they rest on a password that the policy does not have."""
    return any(it[0] == PASSWORD and it not in notes_of(policy, user_of(it)) for it in identities)


def after_attach(
    policy: Policy, former: tuple[tuple[str, str], ...], new: tuple[tuple[str, str], ...]
) -> tuple[tuple[str, str], ...]:
    """The identities of a resumed session: those of its new connection, and what it owes."""
    owed = [each for each in former if each[0] == OWED]
    if policy.version:
        owed += [(OWED, scheme) for scheme, _ in former if scheme in ("sasl", "digest")]
    return tuple(dict.fromkeys([*new, *owed])) if owed else new


def with_identity(
    identities: tuple[tuple[str, str], ...], new: tuple[str, str]
) -> tuple[tuple[str, str], ...]:
    """Add what a connection has proved. A user's login voids the note of its earlier one."""
    kept = [
        each
        for each in identities
        if each != (OWED, new[0]) and not (each[0] == PASSWORD and new == ("sasl", user_of(each)))
    ]
    return tuple(kept if new in kept else [*kept, new])
