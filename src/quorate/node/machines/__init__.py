"""The process of ``quorate machine``: files, sockets and child processes; ``machines/`` decides."""
