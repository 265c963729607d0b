"""What a node tells its operators: counters, status and who changed what."""
