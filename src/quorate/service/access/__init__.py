"""Authentication, and what happens to the clients that have lost their rights."""
