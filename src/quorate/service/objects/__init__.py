"""What a node does for replicated objects: runners, switches of classes and audits."""
