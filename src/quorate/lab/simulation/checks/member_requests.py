"""Checks the answers to an operator's requests against the leaders' audit lines."""

from collections import Counter

from quorate.cluster.steps import Message
from quorate.lab.simulation.properties import safety

REQUEST = "request "
"""The names of the operator's requests begin with this."""

_WITHOUT_EFFECT = (400, 404, 409, 412, 503)


class RequestChecker:
    """Follows each request by its name, which the leader logs as its author.

    Attributes:
        codes: how often each code was answered; 0: the node that was asked died.
    """

    def __init__(self) -> None:
        self.codes: Counter[int] = Counter()
        self._refused: dict[str, str] = {}
        self._accepted: set[str] = set()

    def on_audit(self, outsider: str, line: Message) -> None:
        """A leader has handled a request; ``outsider`` describes one of another cluster."""
        (name,) = line["by"]
        if name.startswith(REQUEST):
            self.requests_stay_in_their_cluster(name, outsider)
        if line["operation"] == "change" and line["outcome"] != "unknown":
            self._accepted.add(name)
            self.refused_changes_have_no_effect(name)

    def on_answer(self, name: str, answer: Message | None) -> None:
        """The operator has got an answer, or none."""
        self.codes[answer["code"] if answer else 0] += 1
        if answer and answer["code"] in _WITHOUT_EFFECT:
            self._refused[name] = answer["words"]
            self.refused_changes_have_no_effect(name)

    @safety("docs/reference/membership.md")
    def refused_changes_have_no_effect(self, name: str) -> str | None:
        """No leader accepts a change that was reported as refused, before or afterwards."""
        if name in self._refused and name in self._accepted:
            return f"a leader accepts {name}, whose answer is: {self._refused[name]}"
        return None

    @safety("docs/reference/membership.md")
    def requests_stay_in_their_cluster(self, name: str, outsider: str) -> str | None:
        """A forwarded request changes no other cluster, whoever has the leader's address now."""
        return f"{outsider} carries out {name}" if outsider else None
