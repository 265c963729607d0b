"""Objects at feature level 1: a state encoded as plain msgpack, and the calls since.

    fingerprint   the number by which the log names the code of a class
    classes       a class, and the codec of its state
    instance      one object
    switches      finds the code that a switch names, and converts objects for it
    table         the classes in a snapshot and in the digest
    imported      an object from a backup

Bytes and answers here must never change. A class leaves this form with its first switch at level 3.
"""
