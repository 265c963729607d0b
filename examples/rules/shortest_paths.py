"""Shortest paths: recursion to a fixpoint, then an aggregate. It needs no cluster."""

from quorate.merging.rules import Program, Scratch, Table
from quorate.simulation.rules import Peers


class Paths(Program):
    link = Table("start end cost")
    path = Scratch("stops cost")
    shortest = Table("start end cost stops", key="start end")

    @path.now
    def direct(self, link):
        yield (link.start, link.end), link.cost

    @path.now
    def longer(self, path, link):
        if link.start == path.stops[-1] and link.end not in path.stops:
            yield (*path.stops, link.end), path.cost + link.cost

    @shortest.upsert
    def cheapest(self, *, path):
        best = {}
        for stops, cost in sorted(path, key=lambda each: each.cost):
            best.setdefault((stops[0], stops[-1]), (cost, stops))
        for ends, way in best.items():
            yield *ends, *way


if __name__ == "__main__":
    peers = Peers(Paths)
    for link in [("a", "c", 5), ("a", "b", 1), ("b", "c", 1), ("c", "d", 2), ("d", "a", 1)]:
        peers.insert("here", "link", *link)
    for row in peers.rows("here", "shortest"):
        if row.start == "a":
            print(" -> ".join(row.stops), "costs", row.cost)
