"""Starts servers for `cluster.go`: `python launcher.py SOCKET [PROGRAM]`.

Without a program the server is `shoal etcd`. The launcher imports Shoal once and forks, because
the suite starts about 500 servers.

A client sends one line of JSON and receives the server's process ID. The launcher closes the
connection when the server exits, and kills the server when the client closes the connection.
"""

from __future__ import annotations

import gc
import json
import os
import select
import shutil
import signal
import socket
import sys
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from shoal.runtime.servers.etcd.command import run_command


def import_database(directory: Path) -> None:
    """Replace a data directory by the result of `shoal etcd restore`, if it has a bbolt file."""
    if (database := directory / "member/snap/db").exists():
        snapshot = database.rename(directory.with_suffix(".db"))
        shutil.rmtree(directory)
        run_command(["restore", str(snapshot), f"--data-dir={directory}"], "shoal etcd")


def become_server(request: dict[str, Any], program: list[str]) -> NoReturn:
    """Run a server in this process."""
    try:
        os.chdir(request["directory"])
        log = os.open(request["log"], os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        os.dup2(log, 1)
        os.dup2(log, 2)
        if os.environ.get("SUITE_FIREWALL"):
            os.setgid(request["group"])
        if program:
            os.execvp(program[0], [*program, *request["flags"]])
        import_database(Path(request["data"]))
        os._exit(run_command(request["flags"], "shoal etcd"))
    finally:
        traceback.print_exc()
        os._exit(1)


def serve(path: str, program: list[str]) -> None:
    """Start servers until standard input is closed."""
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path.replace("@", "\0"))  # as Go writes an abstract address
    listener.listen()
    gc.freeze()
    print("ready", flush=True)
    servers: dict[socket.socket, int] = {}
    while sys.stdin not in (
        ready := select.select([sys.stdin, listener, *servers], [], [], 0.02)[0]
    ):
        for connection, pid in list(servers.items()):
            if connection in ready:
                os.kill(pid, signal.SIGKILL)
            if os.waitpid(pid, 0 if connection in ready else os.WNOHANG)[0]:
                del servers[connection]
                connection.close()
        if listener in ready:
            connection, _ = listener.accept()
            with connection.makefile() as lines:
                request = json.loads(lines.readline())
            if not (pid := os.fork()):
                for inherited in (listener, connection, *servers):
                    inherited.close()
                become_server(request, program)
            servers[connection] = pid
            with suppress(OSError):
                connection.sendall(b"%d\n" % pid)
    for pid in servers.values():
        os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    serve(sys.argv[1], sys.argv[2:])
