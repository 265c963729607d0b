"""The client service: serves the ZooKeeper clients of one node. Pure, like the tree below it.

``server.py`` is the whole node as one object: a replica of the log plus the client service
(``service.py``). ``client.py`` orders the requests of one connection. Apart from the tree, all
state here is local to the node; only batches (``batch.py``) are replicated.
"""
