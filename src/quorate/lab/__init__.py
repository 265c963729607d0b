"""The laboratory: code that tests and explains quorate. No node or client imports it."""
