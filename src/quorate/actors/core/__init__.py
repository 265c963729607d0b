"""The decision logic of a worker. It has no clock or socket of its own, and runs no user's code.

A worker serves a *partition* of a class's keys while it has the *hold* on that partition's lock.
An *activation* is an actor in memory, and its *record* is its znode. A *job* is a call, a message
or a reminder. A *save* is the transaction that writes the effects of jobs. A call that a command
awaits is a *joined call*: it holds its actor until that command is saved.

Read the files in this order. Each imports only earlier ones, and reaches later ones only through
callbacks that it is given. Others may read a file's state, but change it only through its methods;
``Job``, ``MethodRun`` and ``CachedRecord`` name the writer of each field that is an exception.

    file         the state that it owns
    settings     none
    access       the secret that callers must prove
    acl_copies   the ACLs below ``/actors``, after its own has changed
    registration none: admits a class under its name
    clock_check  none: reads the cluster's date
    peer         a caller's connection: the handshake, and the replies not yet confirmed
    deadlocks    none: searches the wait-for graph across workers
    job          whether a call has been answered
    hold         a partition's lock and phase; every save passes through here
    method_run   one run of a method: its unsaved effects, and the calls that it awaits
    code         none: the interface to users' classes
    record       the copy of an actor's record, with its unsaved changes
    wakeups      a partition's message names, alarm dates and retry pauses
    upkeep       none: stores defaults, and removes empty records
    backlog      an actor's waiting calls and messages, and its backoff
    crash_marks  the znodes that identify a job that crashes workers
    executor     an actor's object, and its current command
    shares       the transactions that have read an actor
    joining      an actor's waiting joined calls, and the transaction that it has joined
    queries      an actor's queries
    batch        the jobs that share a save
    activation   whether the record is loaded, and what the actor does next
    pool         the order in which a worker's activations were last used
    partition    which keys have an activation; it alone advances the phase of its hold
    worker       the partitions and connections of the process

A partition (``hold.Phase``); an error or the loss of the lock leads straight to RELEASING:

    STARTING --lock granted--> SERVING --drain--> DRAINING --> CLOSING --> DRAINED --> RELEASING

An activation; queries run beside these states, and RELEASING ends any of them:

    first job --> loading --> ready <--> running a batch, then saving --refused--> loading
                              ready <--> joined to a transaction --outcome unknown--> loading
                              ready <--> read by transactions, or waiting for threads
                              ready --idle, evicted or deactivated--> __aexit__ --> ended

A run of a command (a *turn* in Orleans):

    running <--> suspended --timeout or conflict--> cancelled --> failed
    running --returns--> succeeded: its effects enter the record's copy, and are saved
    running --raises, or was doomed--> failed: it is undone; after a conflict, its job runs again
"""
