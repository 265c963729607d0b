"""Imports an earlier version of a class from its kept texts, beside the program's own modules."""
