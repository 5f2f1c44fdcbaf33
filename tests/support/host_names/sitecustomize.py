"""Stands in for a platform's DNS, in a process that has this folder in its `PYTHONPATH`.

`HOST_NAMES` is the path of a JSON file that maps names to lists of IP addresses.
"""

import json
import os
import socket
from pathlib import Path

_getaddrinfo = socket.getaddrinfo


def getaddrinfo(host, *args, **options):
    names = json.loads(Path(os.environ["HOST_NAMES"]).read_text())
    if not (addresses := names.get(host, [host])):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return [found for each in addresses for found in _getaddrinfo(each, *args, **options)]


if "HOST_NAMES" in os.environ:  # pytest also imports this module, to look for doctests
    socket.getaddrinfo = getaddrinfo
