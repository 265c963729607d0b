"""Wire formats: ZooKeeper's client protocol, its extensions, and frames between peers."""
