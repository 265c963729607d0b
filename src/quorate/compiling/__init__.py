"""Compiles the modules on the request path with mypyc; ``sources.py`` selects which form runs."""
