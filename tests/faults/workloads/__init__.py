"""What clients do while nodes fail, and the checks of what they were told."""
