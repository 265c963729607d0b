"""What several commands share: options, output, and queries to nodes."""
