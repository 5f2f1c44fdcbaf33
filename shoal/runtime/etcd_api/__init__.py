r"""Protobuf classes for the messages of etcd's v3 API.

>>> pb.PutRequest(key=b"a", value=b"1").SerializeToString()
b'\n\x01a\x12\x011'
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, Final

from shoal.runtime.etcd_api.classes import message_classes
from shoal.runtime.etcd_api.definitions import PACKAGES

#: A namespace of all protobuf message classes, named without their protobuf package.
pb: Final[Any] = SimpleNamespace(**message_classes(PACKAGES))
