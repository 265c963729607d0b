"""Objects as feature level 1 defines them: a base that annotations decode, and the calls since.

A node needs this to read the data of release 7f81bcd, and beside nodes of that release. Bytes and
answers here must never change. At level 2 the leader has every class and object taken over.
"""
