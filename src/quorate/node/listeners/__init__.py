"""The client port: binding it, answering before the node is up, and serving connections."""
