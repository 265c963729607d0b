"""Module names that must not change. The simulator is in ``lab/simulation/``.

Three modules are documented import paths. The name and text of ``workloads/object_classes.py`` are
in the fingerprint of its class, and so in the log and the digest of every ``objects`` run.
"""
