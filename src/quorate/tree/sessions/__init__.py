"""The replicated state of sessions, with the replies of their exactly-once writes."""
