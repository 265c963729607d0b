"""The decisions of locks, memberships, barriers, caches and parked calls.

``participant.py`` is the base of the others.
"""
