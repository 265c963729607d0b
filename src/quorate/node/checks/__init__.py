"""What a node checks of itself: before it starts, and periodically while it runs."""
