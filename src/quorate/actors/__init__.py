"""Actors: dataclasses with ``async`` methods that live once per key in the user's workers.

This is the worker, a library above the client (docs/actors.md). Callers need only the client:
``client/actor_handles.py`` and ``client/core/actors/``.

    core/      all that decides; it runs no code of users
    classes    an actor's class: its methods, and its state in the encoding of objects
    instance   runs the methods of one activation
    leaked_tasks     finds the tasks that a failed command has left
    context    what methods call: ``actor``, ``send``, ``remind``, ``this_call``
    serving    ``quorate.worker``: the port and the tasks of a worker
"""
