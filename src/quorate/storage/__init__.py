"""The data directory: write-ahead log, snapshots, identity, backups and their repair."""
