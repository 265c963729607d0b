"""``quorate convert``: the settings that correspond to a ZooKeeper server's ``zoo.cfg``."""
