"""Classes like those in OpenReplica's README: no import, no decorator, no annotation."""


class Counter:
    def __init__(self, value=0):
        self.value = value

    def decrement(self):
        self.value -= 1

    def increment(self):
        self.value += 1

    def getvalue(self):
        return self.value

    def __str__(self):
        return f"counter at {self.value}"


class TenCounter(Counter):
    def increment(self):
        self.value += 10


class Tables:
    """Rafter's example backend, with transactions."""

    def __init__(self):
        self.tables = {}

    def echo(self, value):
        return value

    def new(self, table):
        self.tables[table] = {}

    def put(self, table, key, value):
        self.tables[table][key] = value

    def put_all(self, rows):
        for row in rows:
            self.put(*row)

    def delete(self, table, key):
        del self.tables[table][key]

    def drop(self, table):
        del self.tables[table]

    def get(self, table, key):
        return self.tables[table][key]

    def list_tables(self):
        return list(self.tables)

    def list_keys(self, table):
        return list(self.tables[table])
