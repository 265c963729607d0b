"""Records and replays the inputs of a node's pure server (docs/recording.md); rewinds its log."""
