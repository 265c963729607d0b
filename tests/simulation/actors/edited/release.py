"""A program's files, imported into a simulated process of their own.

Releases have modules and exceptions of the same names. While the event loop of one runs, those of
the others cannot be found.
"""

import importlib
import inspect
import sys
from contextlib import contextmanager
from functools import partial, reduce
from operator import or_

from quorate.client.engine import Engine
from quorate.lab.simulation.model.event_loop import VirtualLoop
from quorate.lab.simulation.model.sockets import CLIENT_PORT
from quorate.lab.simulation.workloads.actors.connections import TcpStack
from quorate.objects.declare import NAME
from simulation.actors.edited.meaning import Many, Slot, Thing
from simulation.actors.edited.program import ENUMS, ERRORS, FLAGS, RECORDS, find, sources_of

_NAMES = ("__name__", "__qualname__", "__module__", NAME)


class Release(VirtualLoop):
    """Makes random values of its classes, and says what its values mean.

    Attributes:
        types: its classes by uid.
        defaults: the meaning of each field's and parameter's default, by uid.
    """

    def __init__(self, program, folder, cluster, listeners, probe):
        super().__init__(cluster.world, cluster.world.rng(folder.name))
        TcpStack(self, cluster.world, cluster.world.rng(f"tcp {folder.name}"), listeners)
        self.program, self.name, self._folder, self._cluster = program, folder.name, folder, cluster
        self._modules, self._error_names = {}, []
        for module, text in sources_of(program).items():
            file = folder / f"{module.replace('.', '/')}.py"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        with self._visible():
            importlib.import_module(program.actor.module).probe = partial(probe, self)
            self._modules = {k: it for k, it in sys.modules.items() if k.startswith("shop_")}
            self.types = {it.uid: vars(sys.modules[it.module])[it.name] for it in program.classes}
            errors = [self.types[it.uid] for it in program.of(*ERRORS)]
            self._error_names = [
                (it, key, getattr(it, key)) for it in errors for key in _NAMES if hasattr(it, key)
            ]
        self.actor = self.types[program.actor.uid]
        self.classes = {self.types[it.uid]: it for it in program.classes}
        self.defaults = dict(self._find_defaults())
        self.client = self._connect()

    def _find_defaults(self):
        for cls in self.program.of("actor", *RECORDS):
            for uid, slot in self.meaning(self.types[cls.uid]()).slots.items():
                yield uid, slot.value
        for method in self.program.methods:
            parameters = inspect.signature(getattr(self.actor, method.name)).parameters
            for part in method.parts:
                yield part.uid, self.meaning(parameters[part.name].default)

    # ---- the process -----------------------------------------------------------------------------

    def _connect(self):
        cluster = self._cluster
        main, cluster.loop = cluster.loop, self
        client = cluster.connect(session_timeout_ms=20_000)
        cluster.loop, engine = main, client._engine
        to_node, to_worker = engine.connect, partial(Engine.connect, engine)
        engine.connect = lambda at, by: (to_node if at.port == CLIENT_PORT else to_worker)(at, by)
        return client

    @contextmanager
    def _visible(self):
        sys.path.insert(0, str(self._folder))
        sys.modules.update(self._modules)
        for error, key, name in self._error_names:
            setattr(error, key, name)
        try:
            yield
        finally:
            sys.path.remove(str(self._folder))
            for name in self._modules:
                del sys.modules[name]
            for error, key, _ in self._error_names:
                setattr(error, key, "elsewhere")

    def _as_running_loop(self, work):
        with self._visible():
            super()._as_running_loop(work)

    async def do(self, function, *arguments):
        """Await a coroutine function in this process, from the loop of the test."""
        ended = self._cluster.loop.create_future()
        task = self.create_task(function(*arguments))
        task.add_done_callback(lambda _: ended.set_result(task.exception()))
        await ended
        return task.result()

    # ---- values ----------------------------------------------------------------------------------

    def make(self, rng, hint):
        """A random value. Numbers are small, so that they often equal some release's default."""
        make, (form, *inner) = partial(self.make, rng), hint
        if form in ("int", "str"):
            return {"int": int, "str": str}[form](rng.randrange(6))
        if form in ("list", "set"):
            items = [make(*inner) for _ in range(rng.randint(1, 3))]
            return set(items) if form == "set" else items
        if form == "dict":
            return {make(inner[0]): make(inner[1]) for _ in range(2)}
        if form == "union":
            return make(rng.choice(inner)) if rng.random() < 0.8 else None
        if form == "class":
            cls = find(self.program.classes, inner[0])
        else:
            cls = rng.choice(self.program.of(*("event",) if form == "Event" else ENUMS + RECORDS))
        kind = self.types[cls.uid]
        if cls.kind in FLAGS:
            return reduce(or_, [kind[it.name] for it in cls.parts if rng.random() < 0.5], kind(0))
        if cls.kind in ENUMS:
            return kind[rng.choice(cls.parts).name]
        return kind(**{it.name: make(it.hint) for it in cls.parts if rng.random() < 0.8})

    def meaning(self, value):
        if type(value) in (list, set, tuple, dict):
            items = value.items() if type(value) is dict else value
            return Many(type(value), list(map(self.meaning, items)))
        if (cls := self.classes.get(type(value))) is None:
            return value
        if cls.kind in ERRORS:
            return Many(
                BaseException, [Thing(cls, self.program, {}), *map(self.meaning, value.args)]
            )
        if cls.kind in ENUMS:
            members = list(value) if cls.kind in FLAGS else [value]
            assert cls.kind not in FLAGS or sum(it.value for it in members) == value.value, value
            parts = [it for it in cls.parts if type(value)[it.name] in members]
            return Thing(cls, self.program, {it.uid: Slot(it.name) for it in parts})
        return self.thing(cls, {it.name: getattr(value, it.name) for it in cls.parts})

    def thing(self, owner, values):
        """The meaning of a class's fields, or of a method's arguments."""
        slots = {it.uid: Slot(it.name, self.meaning(values[it.name])) for it in owner.parts}
        return Thing(owner, self.program, slots)
