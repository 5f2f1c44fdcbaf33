"""gRPC server reflection, with which tools such as `grpcurl` discover services and messages.

Source: gRPC's doc/server-reflection.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from kvstore.dialects.etcd.messages import Code
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.messages.methods import classes_of
from shoal.runtime.servers.etcd.services.backend import encoded, parsed
from shoal.runtime.servers.etcd.web.calls import Exchange, Method

#: The supported versions of the gRPC reflection API. Clients try the newer version first.
VERSIONS: Final = ("v1", "v1alpha")

# Methods whose clients send more than one message.
_ASKING: Final = ("Watch", "LeaseKeepAlive", "ServerReflectionInfo")


class Reflection:
    """The gRPC reflection service, which describes all services, including the reflection service.

    Args:
        methods: The methods of the other services.
    """

    def __init__(self, methods: Iterable[Method]) -> None:
        self._files: dict[str, FileDescriptorProto] = {}
        # The file of each symbol; services come first, in order.
        self._symbols: dict[str, str] = {}
        self._services: dict[str, Any] = {}
        for method in (*methods, *self.methods()):
            self._add(method)
        for file in self._files.values():
            for message in file.message_type:
                self._symbols[f"{file.package}.{message.name}"] = file.name

    def methods(self) -> Iterator[Method]:
        """Yield the `ServerReflectionInfo` gRPC method for each version of the reflection API."""
        for version in VERSIONS:
            path = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
            yield Method(path, stream=self.inform)

    async def inform(self, call: Exchange) -> None:
        """Serve a stream of reflection requests."""
        async for message in call.messages():
            request = parsed(pb.ServerReflectionRequest, message)
            answer = pb.ServerReflectionResponse(
                valid_host=request.host, original_request=request, **self._answer(request)
            )
            await call.send(encoded(answer))

    def _answer(self, request: Any) -> dict[str, Any]:
        kind = request.WhichOneof("message_request")
        asked = "" if kind is None else getattr(request, kind)
        if kind == "list_services":
            services = [pb.ServiceResponse(name=name) for name in sorted(self._services)]
            return {"list_services_response": pb.ListServiceResponse(service=services)}
        name = asked if kind == "file_by_filename" else ""
        if kind == "file_containing_symbol":
            name = self._file_of(asked)
        if name not in self._files:
            error = pb.ErrorResponse(error_code=Code.NOT_FOUND, error_message=f"not found: {asked}")
            return {"error_response": error}
        files = [self._files[each].SerializeToString() for each in self._with_others(name)]
        return {"file_descriptor_response": pb.FileDescriptorResponse(file_descriptor_proto=files)}

    def _file_of(self, symbol: str) -> str:
        """Return the name of the `.proto` file that defines `symbol`, or "" if there is none.

        If a dotted name such as `a.b.c` is unknown, `a.b` and then `a` are tried instead.
        """
        while symbol and symbol not in self._symbols:
            symbol = symbol.rpartition(".")[0]
        return self._symbols.get(symbol, "")

    def _with_others(self, name: str) -> list[str]:
        """Return `name` and the names of all `.proto` files that the file `name` depends on."""
        names = [name]
        for each in names:
            names += [other for other in self._files[each].dependency if other not in names]
        return names

    def _add(self, method: Method) -> None:
        path, _, name = method.path.removeprefix("/").partition("/")
        kinds = [kind.DESCRIPTOR for kind in classes_of(method.path)]
        package, _, service = path.rpartition(".")
        file = self._file(package, kinds[0].file)
        if path not in self._services:
            self._services[path] = file.service.add(name=service)
            self._symbols[path] = file.name
        self._services[path].method.add(
            name=name,
            input_type=f".{kinds[0].full_name}",
            output_type=f".{kinds[1].full_name}",
            client_streaming=name in _ASKING,
            server_streaming=method.stream is not None,
        )

    def _file(self, package: str, described: Any) -> FileDescriptorProto:
        """Return the descriptor of the `.proto` file that declares the services of `package`.

        The argument `described` is the descriptor of the `.proto` file that defines a
        service's message types. This method makes that message file available to reflection
        clients. If necessary, the method creates an empty service file that
        imports the message file.
        """
        self._include(described)
        name = f"{package}.proto"
        if name not in self._files:
            self._files[name] = FileDescriptorProto(
                name=name, package=package, syntax="proto3", dependency=[described.name]
            )
        return self._files[name]

    def _include(self, described: Any) -> None:
        """Register the `.proto` file descriptor `described` and, recursively, its imports."""
        if described.name not in self._files:
            self._files[described.name] = FileDescriptorProto.FromString(described.serialized_pb)
            for other in described.dependencies:
                self._include(other)
