"""What happens to a run: the actions of scenario files, and plans that draw them from a seed."""
