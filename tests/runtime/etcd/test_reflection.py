"""gRPC server reflection, which `grpcurl` uses to list services and describe methods."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from google.protobuf.descriptor_database import DescriptorDatabase
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

import shoal.etcd
from shoal.runtime.servers.etcd.messages import pb
from tests.runtime.etcd.client import Client

pytestmark = pytest.mark.real_time

PATH = "/grpc.reflection.{}.ServerReflection/ServerReflectionInfo"


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with shoal.etcd.server() as server:
        yield Client(server)


def asked(client: Client, version: str = "v1", **question: str) -> Any:
    """Return the answer to one question."""
    call = client.channel.stream_stream(
        PATH.format(version),
        request_serializer=pb.ServerReflectionRequest.SerializeToString,
        response_deserializer=pb.ServerReflectionResponse.FromString,
    )
    (answer,) = call(iter([pb.ServerReflectionRequest(**question)]), timeout=20)
    return answer


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
def test_all_services_are_listed(client: Client, version: str) -> None:
    listed = asked(client, version, list_services="*").list_services_response.service

    names = {each.name for each in listed}
    assert {"etcdserverpb.KV", "v3lockpb.Lock", "grpc.health.v1.Health"} <= names
    assert f"grpc.reflection.{version}.ServerReflection" in names


@pytest.mark.parametrize(
    ("method", "takes", "is_stream"),
    [
        ("etcdserverpb.KV.Range", "etcdserverpb.RangeRequest", False),
        ("etcdserverpb.Watch.Watch", "etcdserverpb.WatchRequest", True),
        ("v3electionpb.Election.Campaign", "v3electionpb.CampaignRequest", False),
        ("grpc.health.v1.Health.Check", "grpc.health.v1.HealthCheckRequest", False),
    ],
)
def test_a_method_is_described_with_its_dependencies(
    client: Client, method: str, takes: str, *, is_stream: bool
) -> None:
    answer = asked(client, file_containing_symbol=method)

    files = DescriptorDatabase()
    for file in answer.file_descriptor_response.file_descriptor_proto:
        files.Add(FileDescriptorProto.FromString(file))
    found = DescriptorPool(files).FindMethodByName(method)
    assert found.input_type.full_name == takes
    assert (found.client_streaming, found.server_streaming) == (is_stream, is_stream)


def test_an_unknown_name_is_answered_with_an_error(client: Client) -> None:
    for question in ({"file_containing_symbol": "no.Such"}, {"file_by_filename": "no.proto"}, {}):
        assert asked(client, **question).error_response.error_code == 5
