"""Runs periodic jobs in this process; ``client/core/jobs/`` decides which run is due."""
