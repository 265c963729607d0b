"""Runs the programs of docs/applications.md with their real frameworks, and checks their runs."""
