"""The admin HTTP server: status, probes, metrics, backups and cluster management."""
