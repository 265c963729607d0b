"""Calls the compared classes, with the client of whichever release runs this file.

    python compared_calls.py SERVERS PATH...

For each path in turn it makes all calls to objects below it, and prints the answers as JSON.
"""

import json
import sys

import quorate

OWN = {
    "Guarded": "book(1); book(1); book(0)",
    "Converted": "reset(3); label()",
    "Rounded": "cents('0.125')",
    "Lengthy": "report(10); report(6000)",
    "Numbers": "add(0.1); add(2.5); add(-1e15); primes(3000)",
    "Texts": "add('Straße strasse 名前 '); add('b a b'); digest()",
    "Ordered": "touch('z'); touch('a'); touch('m'); touch('z')",
    "Heap": "push(2, 'b'); push(1, 'c'); push(2, 'a'); pop(); pop()",
    "Sets": "toggle(['a', 'b']); toggle(['b', 'c'])",
    "Nested": "open(7, '1.50'); pay(7); pay(8); find(7); find(8)",
    "Dates": "delay(24); delay(5)",
    "Undone": "add(4); add(10); add(-1); add(0); add(1)",
    "Arguments": "take(1.5); take(2.0, (3, 4)); take(name='a', size=0.5); take('a'); take()",
    "Plain": "note(1); note(b'a'); note({'a': [None, 2.0]}); note((1, True))",
    "Inherited": "tax('food'); add(600); add(100); tax('other'); tax('none')",
    "Large": "fill(2000); fill(3); fill(3)",
    "Clocked": "tick(); tick()",
}
SHIPPED = {
    "Counter": "add(); add(-5); add(2**62); add(2**62); add(2**62)",
    "KeyValue": "set('a', b'1'); get('a'); compare_and_set('a', b'2', 99); delete('a'); get('a')",
    "Queue": "put(b'a'); put(b'b'); take(lease_ms=10**9).data; size()",
    "Semaphore": "resize(3); acquire(lease_ms=10**9); available(); release(1); available()",
    "PriorityLock": "request(1, lease_ms=10**9); request(5, lease_ms=10**9); release(1)",
    "RateLimiter": "configure(1, per_ms=10**9); try_acquire('a'); try_acquire('a')",
}
CALLS = OWN | SHIPPED


def answer(handle, call):
    try:
        return f"{call} = {eval(f'handle.{call}', {'handle': handle})!r}"
    except Exception as error:
        has_own_arguments = type(error).__name__ in ("TooMany", "ValueError", "KeyError")
        # The others have a message of quorate's, whose words may change.
        return f"{call} raises {type(error).__name__}{error.args if has_own_arguments else ''}"


def main(servers, *paths):
    import compared_classes

    from quorate.objects import shipped

    with quorate.connect_sync(servers) as client:
        for path in paths:
            answers = {}
            for name, calls in CALLS.items():
                kind = getattr(compared_classes if name in OWN else shipped, name)
                handle = client.object(f"{path}/{name}", kind)
                answers[name] = [answer(handle, call) for call in calls.split("; ")]
            print(json.dumps(answers))


if __name__ == "__main__":
    main(*sys.argv[1:])
