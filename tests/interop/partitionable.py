"""Runs the `shoal` command on sockets that a test can partition from the other servers.

    python -P tests/interop/partitionable.py DIRECTORY NAME ARGUMENT...

A relay cannot partition Shoal's servers, because clients and peers learn the same addresses from
gossip. Each server therefore records its ports in DIRECTORY. While the file `isolated` there names
a server, all traffic between that server and the other servers is dropped. Clients are unaffected.
"""

import runpy
import socket
import sys
from contextlib import suppress
from pathlib import Path
from weakref import WeakKeyDictionary, WeakSet

native = socket.socket.__base__

#: The server at the other end of each connection that this server has opened. The server that opens
#: a connection drops its traffic in both directions.
peers = WeakKeyDictionary()

#: The connections that have lost data. They are reset when the partition heals.
broken = WeakSet()


def read(name):
    with suppress(FileNotFoundError):
        return (directory / name).read_text()
    return ""


def server_at(sock, address):
    return read(f"{sock.type.name}-{address[1]}") if isinstance(address, tuple) else ""


def is_cut(peer):
    return peer not in {"", own_name} and read("isolated") in {peer, own_name}


def drops(sock):
    if is_cut(peers.get(sock, "")):
        broken.add(sock)
        return True
    if sock in broken:
        raise ConnectionResetError
    return False


def bind(sock, address):
    native.bind(sock, address)
    if isinstance(address, tuple):
        (directory / f"{sock.type.name}-{sock.getsockname()[1]}").write_text(own_name)


def connect(sock, address):
    peers[sock] = server_at(sock, address)
    native.connect(sock, address)


def sendto(sock, data, address):
    return len(data) if is_cut(server_at(sock, address)) else native.sendto(sock, data, address)


def send(sock, data, *rest):
    return len(data) if drops(sock) else native.send(sock, data, *rest)


def sendmsg(sock, buffers, *rest):
    return sum(map(len, buffers)) if drops(sock) else native.sendmsg(sock, buffers, *rest)


def receiving(method):
    def receive(sock, *arguments):
        if (received := method(sock, *arguments)) and drops(sock):
            raise BlockingIOError
        return received

    return receive


if __name__ == "__main__":
    directory, own_name = Path(sys.argv.pop(1)), sys.argv.pop(1)
    for function in (bind, connect, sendto, send, sendmsg):
        setattr(socket.socket, function.__name__, function)
    socket.socket.recv = receiving(native.recv)
    socket.socket.recv_into = receiving(native.recv_into)
    runpy.run_module("shoal", run_name="__main__")
