"""Random PartiQL statements for the table of `support.random_indexes`.

They use literals and parameters, and run alone, in batches and in transactions.
"""

from support.random_indexes import KEYS, TABLE, TYPES, Indexed, filter_paths, projected
from support.random_requests import COMPARISONS, PATHS

NAME = TABLE["TableName"]


def has_literal(value):
    """Returns whether a value can be a literal, which requires that it has no binary part."""
    [(kind, inner)] = value.items()
    inside = inner.values() if kind == "M" else inner if kind == "L" else ()
    return kind != "B" and all(map(has_literal, inside))


class Statements(Indexed):
    def __init__(self, seed):
        super().__init__(seed)
        #: The parameters of the current statement, and the keys that the request has used so far.
        self.parameters, self.keys = [], []

    def key(self):
        """Returns a key that this request has not used, because batch writes are unordered."""
        key = super().key()
        while key in self.keys:
            key = super().key()
        self.keys.append(dict(key))
        return key

    # Expression elements, in PartiQL syntax

    def attribute(self, name):
        return f'"{name}"' if self.chance(15) else name

    def placeholder(self, value):
        """Returns a parameter marker or, if the value has one, sometimes a literal."""
        if has_literal(value) and self.chance(60):
            return self.format_literal(value)
        self.parameters.append(value)
        return "?"

    def format_literal(self, value):
        [(kind, inner)] = value.items()
        if kind == "S":
            return f"'{inner}'"
        if kind == "N":
            return inner
        if kind == "BOOL":
            return str(inner).lower()
        if kind == "NULL":
            return "null"
        # Occasionally put a parameter inside a literal, which is invalid.
        one = self.placeholder if self.chance(2) else self.format_literal
        if kind == "L":
            return "[" + ", ".join(map(one, inner)) + "]"
        if kind == "M":
            return self.members(inner, one)
        return "<<" + ", ".join(f"'{one}'" if kind == "SS" else one for one in inner) + ">>"

    def members(self, values, format_value):
        return "{" + ", ".join(f"'{name}': {format_value(value)}" for name, value in values.items()) + "}"

    def condition(self, depth=0):
        if self.chance(12):
            return f"{self.path()} IS {self.random.choice(['MISSING', 'NOT MISSING', 'NULL', 'NOT NULL'])}"
        return super().condition(depth)

    def full_key(self):
        return " AND ".join(f"{name} = {self.placeholder(value)}" for name, value in self.key().items())

    def extra_condition(self, percent):
        return f" AND {self.condition()}" if self.paths and self.chance(percent) else ""

    # Statements

    def select(self):
        index = self.random.choice(list(KEYS))
        columns = self.projection(projected(index)) if self.chance(40) else "*"
        # The filter avoids the keys of an index, because dynoxide turns it into key conditions.
        self.paths = filter_paths(index) if index else PATHS
        text = f'SELECT {columns} FROM "{NAME}"' + (f'."{index}"' if index else "") + self.selection(index)
        self.paths = PATHS
        return text

    def selection(self, index):
        kind = self.random.randrange(10)
        if kind < 3:
            return f" WHERE {self.condition()}" if kind and self.paths else ""
        self.order_by = self.order(index)
        first, *second = KEYS[index]
        text = f" WHERE {first} = {self.literal(first)}"
        for name in second:
            if self.chance(40):
                text += f" AND {name} {self.random.choice(COMPARISONS)} {self.literal(name)}"
        text += self.extra_condition(35)
        return f"{text} ORDER BY {second[0]} {self.random.choice(['ASC', 'DESC'])}" if second and self.chance(30) else text

    def get(self):
        return f'SELECT {self.random.choice(["*", "n", "s, m", "m.x, l[0]"])} FROM "{NAME}" WHERE {self.full_key()}'

    def insert(self):
        return f'INSERT INTO "{NAME}" VALUE {self.members(self.item(), self.placeholder)}'

    def set(self, name):
        kind = self.random.randrange(8)
        if kind == 0:
            return f"SET {name} = {name} {self.random.choice('+-')} {self.typed_literal('N')}"
        if kind == 1:
            return f"SET {name} = list_append({name}, {self.typed_literal('L')})"
        if kind == 2:
            return f"SET {name} = {self.random.choice(['set_add', 'set_delete'])}({name}, {self.typed_literal('NS', 'SS')})"
        return f"SET {name} = {self.literal(name)}"

    def update_statement(self, returning):
        first, second, third, *_ = self.attributes_to_update()
        clauses = (
            [f"SET {first} = {self.literal(first)}" if first in TYPES else self.set(first)]
            + ([self.set(second)] if self.chance(30) else [])
            + ([f"REMOVE {third}"] if self.chance(30) else [])
        )
        returned = f" RETURNING {self.random.choice(['ALL OLD', 'ALL NEW', 'MODIFIED OLD', 'MODIFIED NEW'])} *" if returning else ""
        return f'UPDATE "{NAME}" {" ".join(clauses)} WHERE {self.full_key()}{self.extra_condition(25)}{returned}'

    def delete(self, returning):
        return f'DELETE FROM "{NAME}" WHERE {self.full_key()}{self.extra_condition(25)}{" RETURNING ALL OLD *" if returning else ""}'

    def write(self, returning=False):
        kind = self.random.randrange(5)
        return self.insert() if kind < 2 else self.update_statement(returning) if kind < 4 else self.delete(returning)

    def exists(self):
        return f'EXISTS(SELECT * FROM "{NAME}" WHERE {self.full_key()} AND {self.condition()})'

    # Requests

    def with_parameters(self, text):
        """Returns a statement with the parameters that were collected for its text."""
        taken, self.parameters = self.parameters, []
        return {"Statement": text} | ({"Parameters": taken} if taken else {})

    def next_request(self):
        kind, self.keys, self.order_by = self.random.randrange(12), [], None
        if kind < 5:
            limit = {"Limit": self.random.randrange(1, 5)} if self.chance(40) else {}
            statement = self.with_parameters(self.select())
            strong = {"ConsistentRead": True} if "WHERE" not in statement["Statement"] else {}
            return "ExecuteStatement", statement | limit | strong
        if kind < 9:
            return "ExecuteStatement", self.with_parameters(self.write(self.chance(50))) | self.return_on_failure()
        reads = self.chance(40)
        count = self.random.randrange(1, 5)
        if kind == 9:
            return "ExecuteTransaction", {"TransactStatements": [self.with_parameters(self.get() if reads else self.in_transaction()) for _ in range(count)]}
        return "BatchExecuteStatement", {"Statements": [self.with_parameters(self.get() if reads else self.write()) for _ in range(count)]}

    def return_on_failure(self):
        return {"ReturnValuesOnConditionCheckFailure": "ALL_OLD"} if self.chance(30) else {}

    def in_transaction(self):
        return self.exists() if self.chance(20) else self.write()
