"""Objects at feature level 1: a state encoded as plain msgpack, and the calls since.

A node needs this to read the data of release 7f81bcd, and to run beside nodes of that release.
Bytes and answers here must never change. Classes leave this form at level 3, and keep
its behaviour (``runner/first.py``).
"""
