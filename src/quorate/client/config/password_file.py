"""The login of a URL with ``password_file``."""

from typing import BinaryIO, Final

from quorate.client.core.login import Login
from quorate.client.log import warn
from quorate.errors import UsageError
from quorate.user_files import decode_text, read_at_most, typed_path

_BYTES_MAX: Final = 2048


class PasswordFile(Login):
    """A login whose password is the one line of a file.

    Raises:
        UsageError: the file cannot be used.
    """

    def __init__(self, user: str, file: str, *, is_sasl: bool) -> None:
        self._path = typed_path(file).absolute()  # not resolved: Kubernetes swaps a link
        super().__init__(user, self._read(), is_sasl=is_sasl)
        self._is_pipe = not self._path.is_file()
        self._failures = 0

    def refresh(self) -> None:
        """Read the file again; keep the last password if it cannot be used."""
        if self._is_pipe:
            return
        try:
            self.latest, self._failures = self._read(), 0
        except UsageError as error:
            self._failures += 1
            if self._failures == 2:  # the first may have met a writer
                warn("%s; the client keeps the last password", error)

    def _read(self) -> str:
        try:
            with self._path.open("rb") as file:
                return read_password(file)
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or error
            raise UsageError(f"password_file {self._path} cannot be used: {reason}") from None


def read_password(file: BinaryIO) -> str:
    """The one line of a file, as editors and shells save it; raises ``ValueError`` with why not."""
    data = read_at_most(file, _BYTES_MAX)
    if data is None:
        raise ValueError(f"it has more than {_BYTES_MAX} bytes")
    text = decode_text(data, str(getattr(file, "name", "input"))).strip("\r\n")
    if not text.strip() or "\n" in text:
        raise ValueError("it must have the password alone, on one line")
    return text
