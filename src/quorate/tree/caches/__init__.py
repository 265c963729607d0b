"""What holds a write back until the caches of its znode have dropped their copies."""
