"""A server of a hotel, for any release of Shoal. It stops cleanly when its standard input closes.

Arguments: name, directory, the class's `Release`, addresses to join. It prints its address, and
then the state of its copy for each line of input.
"""

import sys

import msgspec

import shoal.sync


def main(name, directory, release, *join):
    from hotel import Release, load  # noqa: PLC0415 - on the path only in a script

    cls = load(msgspec.json.decode(release, type=Release))
    options = {"directory": directory, "expect": 3, "replicated": {"hotel": cls}}
    with shoal.sync.Node(name, bind="127.0.0.1:0", join=join, **options) as node:
        print("{}:{}".format(*node.address), flush=True)
        for _ in sys.stdin:
            copy = node.machine.store.replica.instances["hotel"]
            state = None if copy.problem else copy._value
            print(msgspec.json.encode(state).decode(), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
