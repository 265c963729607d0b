"""A process beside the command that tells whether a signal was sent to the wrapper alone.

The kernel does not say whether a signal was addressed to a process, to its group or to all
processes of a service. The bystander is in the command's group and cgroup, and blocks every signal.
If one that the wrapper got is pending here too, the command has its own copy.

A group of its own for the command would need no bystander, but would take the terminal from the
rest of a pipeline, and would not help under systemd.
"""

import select
import signal

from quorate.cli.locking import messages, processes

WINDOW_MS = 100
"""systemd and timeout(1) signal the wrapper first, and the other processes within this time."""


def serve(channel: int, command: list[bytes]) -> bool:
    """Answer until the channel is closed; return whether a SIGTERM came here too."""
    # Then ``pkill -f`` finds this process if it finds the command, and not if only the wrapper.
    processes.rename(b"bystander", command)
    closing = select.poll()
    closing.register(channel, select.POLLRDHUP)
    taken_ms: dict[tuple[int, int], int] = {}
    had_term = False
    while message := messages.receive(channel):
        _, number, sender, arrived_ms = message
        closing.poll(max(0, arrived_ms + WINDOW_MS - processes.now_ms()))
        # Signals merge while they are pending here, so one stands for all that came before it.
        taken_ms = {key: ms for key, ms in taken_ms.items() if ms >= arrived_ms}
        if processes.take_signal(number, sender):
            taken_ms[number, sender] = processes.now_ms()
            had_term |= number == signal.SIGTERM
        kind = messages.SHARED if (number, sender) in taken_ms else messages.ALONE
        messages.send(channel, kind, number, sender)
    return had_term or signal.SIGTERM in signal.sigpending()
