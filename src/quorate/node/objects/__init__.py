"""What a node does for replicated classes beside running them. Other nodes import none of it."""
