"""Builds protobuf message classes from definitions in `.proto` syntax.

The parser supports only the syntax that the module `definitions` uses: messages, enumerations,
`oneof` and `repeated`. The classes belong to a private descriptor pool, so that another etcd client
in the same process can define messages with the same names.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from google.protobuf import message_factory
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
)
from google.protobuf.descriptor_pool import DescriptorPool

#: A protobuf message class; its fields are known only at run time.
MessageClass: TypeAlias = Any

_SCALARS: Final = {
    "bool": FieldDescriptorProto.TYPE_BOOL,
    "bytes": FieldDescriptorProto.TYPE_BYTES,
    "int32": FieldDescriptorProto.TYPE_INT32,
    "int64": FieldDescriptorProto.TYPE_INT64,
    "string": FieldDescriptorProto.TYPE_STRING,
    "uint32": FieldDescriptorProto.TYPE_UINT32,
    "uint64": FieldDescriptorProto.TYPE_UINT64,
}
_WORD: Final = re.compile(r"[\w.]+|[{}=;]")


def message_classes(packages: Mapping[str, str]) -> dict[str, MessageClass]:
    """Build the protobuf message classes, and return them by unqualified message name.

    `packages` maps each protobuf package name to the package's definitions in `.proto` syntax.
    """
    pool = DescriptorPool()
    # protobuf 3 calls this function `GetPrototype`. PyPI's `etcd3` requires protobuf 3, and may run
    # in the same process.
    make = getattr(message_factory, "GetMessageClass", None)
    make = make or message_factory.MessageFactory(pool).GetPrototype
    classes: dict[str, MessageClass] = {}
    for package, text in packages.items():
        file = FileDescriptorProto(name=f"{package}.proto", package=package, syntax="proto3")
        file.dependency.extend(f"{each}.proto" for each in packages if each in text)
        _Parser(text).fill(file)
        pool.AddSerializedFile(file.SerializeToString())
        for message in file.message_type:
            descriptor = pool.FindMessageTypeByName(f"{package}.{message.name}")
            classes[message.name] = make(descriptor)
    return classes


class _Parser:
    def __init__(self, text: str) -> None:
        self._words = iter(_WORD.findall(text))
        self._enums: set[str] = set()

    def fill(self, file: FileDescriptorProto) -> None:
        """Parse the protobuf enum and message definitions in the source, and add them to `file`."""
        for kind in self._words:
            if kind == "enum":
                self._enum(file.enum_type.add())
            else:
                assert kind == "message", kind
                self._message(file.message_type.add())

    def _expect(self, symbol: str) -> None:
        word = next(self._words)
        assert word == symbol, word

    def _message(self, message: DescriptorProto) -> None:
        message.name = next(self._words)
        self._expect("{")
        inside_oneof = False
        while (word := next(self._words)) != "}" or inside_oneof:
            if word == "}":
                inside_oneof = False
            elif word == "enum":
                self._enum(message.enum_type.add())
            elif word == "oneof":
                message.oneof_decl.add().name = next(self._words)
                self._expect("{")
                inside_oneof = True
            else:
                field = message.field.add()
                self._field(field, word)
                if inside_oneof:
                    field.oneof_index = len(message.oneof_decl) - 1

    def _field(self, field: FieldDescriptorProto, word: str) -> None:
        field.label = FieldDescriptorProto.LABEL_OPTIONAL
        if word == "repeated":
            field.label = FieldDescriptorProto.LABEL_REPEATED
            word = next(self._words)
        if word in _SCALARS:
            field.type = _SCALARS[word]
        else:
            # The pool resolves the type name, as it does for the output of `protoc`.
            field.type_name = word
            field.type = (
                FieldDescriptorProto.TYPE_ENUM
                if word in self._enums
                else FieldDescriptorProto.TYPE_MESSAGE
            )
        field.name = next(self._words)
        self._expect("=")
        field.number = int(next(self._words))
        self._expect(";")

    def _enum(self, enum: EnumDescriptorProto) -> None:
        enum.name = next(self._words)
        self._enums.add(enum.name)
        self._expect("{")
        while (name := next(self._words)) != "}":
            self._expect("=")
            enum.value.add(name=name, number=int(next(self._words)))
            self._expect(";")
