"""The caller's half of actors, and what it shares with workers (``quorate.actors``).

host     what both need of their process
fibers   runs their generators
identity whether two classes of one name are the same class
store    requests to the service; creates the znodes of a class
wire     the frames between caller and worker
message  a message before it is stored
receipts the znodes of idempotency keys
link     a caller's connection to one worker
caller   finds the worker of a call, and sends the call again
"""
