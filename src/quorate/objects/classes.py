"""Registration: checks a class once, and keeps what a node needs to run it.

An ``ObjectClass`` is immutable, and shared by all nodes and threads of a process.
"""

from contextlib import suppress
from functools import cached_property, lru_cache
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from quorate.errors import InvalidClass
from quorate.late_imports import late_import
from quorate.objects.declare import BEHAVIOUR, PREVIOUS, version_of
from quorate.objects.interface import Interface, Method, interface_of, unresolved
from quorate.objects.kept.constants import with_constants
from quorate.objects.metering import STEPS_MAX, Meter, OutOfSteps, instrument, is_transparent
from quorate.objects.own_files import code_of, is_shipped
from quorate.objects.raising import is_deliberate
from quorate.objects.running import within
from quorate.objects.side_effects import findings
from quorate.objects.source import Source
from quorate.objects.values import Layout, Unfit
from quorate.objects.wire import CALL_HEAD, NO_CALL, STATE_BYTES_MAX

if TYPE_CHECKING:
    from quorate.migration.level1.classes import Level1Class

_ASKED_AT: Final = CALL_HEAD.size
_ANALYSED: Final[dict[tuple[type, str], ObjectClass]] = {}
"""The last result of ``analyse``; used only once, as constants may change before a second try."""


def register(cls: type, *, is_checked: bool = True) -> ObjectClass:
    """Prepare a class and its earlier versions to run on a node.

    With ``is_checked``, also refuse a class whose source acts outside its object.

    Raises:
        InvalidClass: the class cannot be replicated; the message says where and why.
    """
    interface = interface_of(cls)
    kind = _register(interface.cls, interface.name)
    if is_checked:
        kind.check_source()
    return kind


def analyse(cls: type) -> None:
    """Run and cache the slow analysis of ``register``, so that forked processes inherit it."""
    interface = interface_of(cls)
    _ANALYSED.clear()
    if not vars(interface.cls).get(PREVIOUS):  # an earlier version would be registered
        _ANALYSED[interface.cls, interface.name] = ObjectClass(interface.cls, interface.name)


@lru_cache(maxsize=1024)
def _register(cls: Any, name: str) -> ObjectClass:
    try:
        kind = _ANALYSED.pop((cls, name), None) or ObjectClass(cls, name)
        kind.check_new()
    except NameError as error:
        raise unresolved(name, error) from None
    return kind


class ObjectClass:
    """One version of a user's replicated class, checked and instrumented to run on a node.

    Attributes:
        name: the name of the class in requests; the same for all versions.
        version: the number that ``@version`` or ``@upgrades`` declares.
        behaviour: the number that ``@behaviour`` declares, or 0.
        fingerprint: a hash of the class's source files and of the constants that it refers to.
        is_shipped: it comes with quorate. Equal on all nodes, since the fingerprint covers it.
        methods: the commands and queries, by encoded name.
        node_layout, node_methods: for calls that run in every node, by the rules of level 2.
        findings: what the check of its source (``side_effects.py``) and annotations has found.
        is_transparent: attribute access and operators on its state cannot bypass the undo journal.
    """

    def __init__(self, cls: type, name: str) -> None:
        self.cls: Any = cls
        self.name, self.version = name, version_of(cls)
        self.behaviour: int = getattr(cls, BEHAVIOUR, 0)
        self.interface = interface_of(cls)
        previous = vars(cls).get(PREVIOUS)
        self.previous: ObjectClass | None = previous and _register(previous, name)
        if self.previous is not None and self.previous.version >= self.version:
            raise InvalidClass(f"{name}: version {self.version} cannot follow {self.previous}")
        self.code = with_constants(cls, code_of(cls))
        self.is_shipped = is_shipped(self.code.files[0].name)
        identity = f"{self.code.fingerprint} {cls.__qualname__} {self.version}".encode()
        self.fingerprint = int.from_bytes(blake2b(identity, digest_size=8).digest()) >> 1
        older, modules, methods = self.previous, self.code.modules, self.interface.methods
        self.layout: Layout = Layout(
            cls, name, modules, older.layout if older else None, is_level_2=self.is_shipped
        )
        self.methods = {key.encode(): each for key, each in methods.items()}
        self.node_layout: Layout = self.layout
        if not self.is_shipped:
            with suppress(InvalidClass):  # then no log has calls of it that nodes must run
                before = older.node_layout if older else None
                self.node_layout = Layout(cls, name, modules, before, is_level_2=True)
        self.node_methods = self.methods
        with suppress(InvalidClass):
            in_nodes = Interface(cls, is_level_2=True).methods
            self.node_methods = {key.encode(): each for key, each in in_nodes.items()}
        queries = {key for key, each in methods.items() if each.is_query}
        own = findings(Source(cls, with_conversion=previous is not None), queries)
        try:
            self._refusals: list[str] = self.layout.refusals() + self.interface.refusals()
        except InvalidClass as error:
            self._refusals = [str(error)]
        # The annotations of an earlier version describe what is stored, which no edit can change.
        earlier = [it for it in older.findings if it not in older._refusals] if older else []  # noqa: SLF001
        self.findings: list[str] = list(dict.fromkeys([*earlier, *own, *self._refusals]))
        instrument(cls, self.code.texts, self.layout.records)
        self.is_transparent = all(map(is_transparent, self.layout.records))

    def __str__(self) -> str:
        return f"{self.name} version {self.version}"

    def check_source(self) -> None:
        """Raise ``InvalidClass`` if the static check has found a forbidden annotation or code."""
        if self._refusals:
            raise InvalidClass(self._refusals[0])
        if self.findings:
            lines = [f"{self.cls.__name__} cannot be replicated:", *self.findings]
            raise InvalidClass("\n  ".join(lines))

    def check_new(self) -> None:
        """Raise ``InvalidClass`` unless a new object can be created, saved and loaded."""
        try:
            it = within(NO_CALL, Meter(STEPS_MAX, is_replay=True), self.cls)
        except (Exception, OutOfSteps) as error:
            reason = "the first command creates the object, so give every field a default"
            raise InvalidClass(f"{self.cls.__name__}() raised {error!r}; {reason}") from error
        try:
            self.load(self.layout.save(it, STATE_BYTES_MAX)[0])
            self.layout.allow_loggers(it)
            self.node_layout.allow_loggers(it)
        except Unfit as error:
            self.check_source()  # prefer its error, which gives better advice
            raise InvalidClass(str(error)) from None

    @property
    def has_sharing(self) -> bool:
        """Whether some state has had two references to one value, as every cycle has."""
        return self.layout.catalog.has_sharing or self.node_layout.catalog.has_sharing

    def versions(self) -> list[ObjectClass]:
        """This version and those that ``@upgrades`` names, newest first."""
        return [self, *(self.previous.versions() if self.previous else ())]

    @cached_property
    def level1(self) -> Level1Class | None:
        """The adapter that runs this class at feature level 1; None if it needs level 2."""
        with late_import():
            from quorate.migration.level1.classes import Level1Class  # noqa: PLC0415 - old data

        try:
            return Level1Class(self)
        except InvalidClass:
            return None

    def fingerprints(self) -> list[int]:
        """Return the code hashes of this version and all earlier ones."""
        return [kind.fingerprint for kind in self.versions()]

    def method_of(self, call: bytes) -> tuple[Method | None, bytes]:
        """Split an encoded call into its method (None if unknown) and its encoded arguments."""
        name, _, body = call[_ASKED_AT:].partition(b" ")
        return self.node_methods.get(name), body

    def is_deliberate(self, error: BaseException) -> bool:
        """Whether the error is a ``Refused``, or comes from a ``raise`` in the user's source."""
        return is_deliberate(error, self.code.texts)

    def load(self, base: bytes) -> Any:
        """Decode a state that this version has saved into a new instance of the user's class."""
        return self.layout.load(base)[0]

    def replay(self, it: Any, call: bytes) -> None:
        """Reapply to the object ``it`` a command that has already succeeded on an equal state."""
        method, body = self.method_of(call)
        assert method is not None
        meter = Meter(2 * STEPS_MAX, is_replay=True)
        within(call, meter, lambda: method.run(method.function, it, method.take(body)))
