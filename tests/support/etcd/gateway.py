"""Requests to the JSON gateway."""

from __future__ import annotations

import json
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import shoal.etcd


def get(etcd: shoal.etcd.RunningServer, path: str) -> tuple[int, str]:
    with closing(HTTPConnection(etcd.host, etcd.port, timeout=10)) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def post(etcd: shoal.etcd.RunningServer, path: str, **fields: Any) -> tuple[int, Any]:
    with closing(HTTPConnection(etcd.host, etcd.port, timeout=10)) as connection:
        connection.request("POST", path, json.dumps(fields))
        answer = connection.getresponse()
        text = answer.readline()
        return answer.status, json.loads(text) if text.startswith(b"{") else text
