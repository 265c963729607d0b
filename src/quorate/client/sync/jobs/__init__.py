"""What a job does differently in the blocking client."""
