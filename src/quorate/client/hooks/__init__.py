"""The code that hooks into the user's process: its executors, frames and threads."""
