"""What etcd makes of a list of requests."""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Request:
    kind: str  # put, delete, grant, revoke, add user, delete user, or bump
    mark: bytes = b""  # found in its WAL entry and in no other; a put's value begins with it
    key: bytes = b""
    value: bytes = b""
    number: int = 0  # a lease, or the revision after a bump
    known: int | None = None  # the mod revision that it compares
    user: bytes = b""  # in its WAL entry too, where a refused request has the same mark


@dataclasses.dataclass(frozen=True)
class State:
    revision: int = 1
    keys: dict = dataclasses.field(default_factory=dict)  # as in formats.state
    leases: frozenset = frozenset()
    users: frozenset = frozenset()

    def values(self):
        return {key: record[0] for key, record in self.keys.items()}

    def mod_revision(self, key):
        return self.keys[key][2] if key in self.keys else 0

    def after(self, request):
        keys, key, leases, users = dict(self.keys), request.key, self.leases, self.users
        match request.kind if request.known in (None, self.mod_revision(key)) else "conflict":
            case "put" if request.number in leases | {0}:
                _, created, _, version, _ = keys.get(key, (None, self.revision + 1, 0, 0, 0))
                keys[key] = (request.value, created, self.revision + 1, version + 1, request.number)
            case "delete":
                keys.pop(key, None)
            case "grant":
                leases |= {request.number}
            case "revoke":
                keys = {key: record for key, record in keys.items() if record[4] != request.number}
                leases -= {request.number}
            case "add user":
                users |= {key}
            case "delete user":
                users -= {key}
            case "bump":
                return dataclasses.replace(self, revision=request.number)
        return State(self.revision + (keys != self.keys), keys, leases, users)


def replay(states, requests):
    """All states, and whether a compare names a revision that its key has in none before it."""
    states, is_contradicted = list(states), False
    for request in requests:
        if request.known and all(state.mod_revision(request.key) != request.known for state in states):
            is_contradicted = True
        states.append(states[-1].after(request))
    return states, is_contradicted
