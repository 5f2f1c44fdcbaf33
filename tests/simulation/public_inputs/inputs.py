"""Tables of inputs. A table maps the name of each input method to a strategy for its steps."""

from inspect import getmembers, isfunction, signature

from attrs import frozen
from hypothesis import strategies as st

DATA = st.binary(max_size=3)
KEYS = st.sampled_from(["a", "b"])


def inputs_of(kind):
    """Return the names of the public methods that take the time."""
    return {
        name
        for name, method in getmembers(kind, isfunction)
        if not name.startswith("_") and "now" in signature(method).parameters
    }


def is_active(cluster, name):
    return name in cluster.machines and not cluster.is_paused(name)


@frozen
class Input:
    """A `Call` with keyword arguments."""

    name: str
    method: str
    args: tuple
    options: dict

    def happen(self, cluster):
        if is_active(cluster, self.name):
            cluster.call(self.name, self.method, *self.args, **self.options)


def given_to(names, method, *args, **options):
    """Return a strategy for calls of `method`, each with some of the keyword arguments."""
    options = st.fixed_dictionaries({}, optional=options)
    return st.builds(Input, names, st.just(method), st.tuples(*args), options)


def table(names, **arguments):
    """Return the table for methods with a list of strategies. Its last item may be a dict."""
    return {
        method: given_to(
            names,
            method,
            *(each for each in args if not isinstance(each, dict)),
            **(args[-1] if args and isinstance(args[-1], dict) else {}),
        )
        for method, args in arguments.items()
    }
