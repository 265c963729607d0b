"""The node process: sockets, threads, clocks and signals around the pure server.

The pure packages decide; these modules carry out their effects. The path of a write:
``client_listener`` (bytes arrive) -> ``driver`` (one turn) -> ``peers.link`` and
``disk.log_thread`` (sent and made durable) -> ``driver`` -> ``client_listener`` (the reply).
"""
