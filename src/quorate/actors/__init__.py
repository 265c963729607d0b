"""Actors: dataclasses with ``async`` methods that live once per key in the user's workers.

This is the worker, a library above the client (docs/guides/actors.md). Callers need only the
client: ``client/actors/handles.py`` and ``client/core/actors/``.

    core/         the decision logic, without I/O or users' code; its docstring defines the terms
    bytecode      what a method awaits and reads
    aliases       finds references into the fields from private attributes and globals
    classes       checks an actor's class, and encodes its state as that of replicated objects
    live_object   keeps an object's fields equal to a state, and shared with nothing
    instance      runs the methods of one actor's object, and undoes failed commands
    leaked_tasks  detects tasks that a failed command has left running
    fenced_work   tracks the tasks and threads to which a command gives its fence
    stray_writes  detects background work that changes a field during a command
    context       what methods call: ``actor``, ``send``, ``remind``, ``this_call``
    readable      whether a class can read what is stored, for ``quorate worker --check``
    output        keeps a stalled log from stopping the event loop
    serving       ``quorate.worker``: a worker's listening socket, its start and its stop
"""
