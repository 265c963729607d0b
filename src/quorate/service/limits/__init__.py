"""The limits that a node applies to requests before they enter the log."""
