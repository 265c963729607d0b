"""Documented import paths of names in ``lab/lessons/``."""
