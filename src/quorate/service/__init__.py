"""The client service: serves the ZooKeeper clients of one node. Pure, like the tree below it.

``server.py`` is the whole node as one object: a replica of the log plus the client service.
``service.py`` takes requests, ``client.py`` orders those of one connection, and
``state_machine.py`` applies them. Only the tree and batches (``batch.py``) are replicated; all
other state is local.
"""
