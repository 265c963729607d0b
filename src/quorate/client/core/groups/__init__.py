"""Routes a client's requests over several consensus groups. Pure: no I/O and no clock."""
