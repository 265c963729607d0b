"""Calls actors from this process; ``client/core/actors/`` decides where a call goes."""
