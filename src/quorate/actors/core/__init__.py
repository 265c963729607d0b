"""What decides in a worker. It has no clock and no socket of its own, and runs no user's code.

code        what it needs of an actor's class
worker      follows the group of workers, and takes and sheds partitions
peer        the connection with one caller; ``access`` has the secret that it proves
partition   one hold; ``agenda`` has its messages and alarms
activation  one living actor; ``backlog`` has its jobs, and ``ledger`` its record
batch       some of its jobs, and their save
turn        one run of a method, with its effects and the commands that it awaits
joining     an actor as part of another one's command
trials      finds the job that ends its process
"""
