"""Does this cluster answer like a single register? Ask it, and let ``quorate check`` judge.

python audit.py 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
"""

import asyncio
import json
import subprocess
import sys

import quorate

CLIENTS, ROUNDS = 4, 10


class History:
    """Events in the order in which they happened."""

    def __init__(self):
        self.lines = [{"history": 1, "model": "register"}]

    def add(self, kind, process, function, value=None):
        event = {"type": kind, "process": process, "function": function, "key": "x"}
        if value is not None:
            event["value"] = value
        self.lines.append(event)

    def save(self, path):
        with open(path, "w") as file:
            file.writelines(json.dumps(line) + "\n" for line in self.lines)


async def client(servers, process, history):
    async with quorate.connect(servers) as own:
        for number in range(ROUNDS):
            if number % 2:
                value = process * ROUNDS + number
                history.add("invoke", process, "write", value)
                await own.set("/audit", b"%d" % value)
                history.add("ok", process, "write")
            else:
                history.add("invoke", process, "read")
                await own.sync("/audit")  # what was answered to anybody before is in the read
                znode = await own.get("/audit")
                history.add("ok", process, "read", int(znode.data))


async def record(servers):
    history = History()
    async with quorate.connect(servers) as first:
        history.add("invoke", "first", "write", 0)
        await first.create("/audit", b"0")
        history.add("ok", "first", "write")
        await asyncio.gather(*(client(servers, number, history) for number in range(CLIENTS)))
        await first.delete("/audit")
    return history


def check(path, *options):
    command = ["quorate", "check", path, "--json", *options]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    answer = json.loads(done.stdout)
    assert answer["exit_code"] == done.returncode
    return done.returncode, answer["histories"][0]


history = asyncio.run(record(sys.argv[1]))
history.save("history.jsonl")
code, found = check("history.jsonl", "--timeout", "30s")
assert code == 0, found
print("linearizable:", found["operations"], "operations")

code, found = check("history.jsonl", "--configurations", "1")
assert code == 3, found  # undecided: one step of search is not enough

history.add("invoke", "liar", "read")
history.add("ok", "liar", "read", -1)
history.save("forged.jsonl")
code, found = check("forged.jsonl", "--model", "register", "--html", "why.html")
assert code == 1, found
assert "<html" in open("why.html").read()
print("a forged answer is found")
