"""Who belongs to a cluster: founding, joining, backfill and membership requests. Pure."""
