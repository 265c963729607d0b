"""A replicated state machine on any engine: batches, read barriers and snapshots. Pure."""
