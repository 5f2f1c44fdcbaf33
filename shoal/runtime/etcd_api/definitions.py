"""The messages of etcd's v3 API, in `.proto` syntax.

The names, field numbers and types match the wire format of etcd 3.4, 3.5 and 3.6. Some newer
fields, such as `StatusResponse.storageVersion`, are omitted. The package `shoalpb` is not part of
etcd's API: that package defines Shoal's own log entries.

The module `classes` builds message
classes from these definitions. Some `etcdserverpb` messages have no fields, or only a header. This
module generates the definitions of those messages from lists of their names.

Source: etcd api/etcdserverpb/rpc.proto, api/mvccpb/kv.proto, api/authpb/auth.proto,
server/lease/leasepb/lease.proto, and server/etcdserver/api/{v3lock,v3election}; gRPC's
health/v1/health.proto and reflection/v1/reflection.proto.
"""

from __future__ import annotations

from typing import Final

_KEYS: Final = """
message KeyValue { bytes key=1; int64 create_revision=2; int64 mod_revision=3; int64 version=4;
  bytes value=5; int64 lease=6; }
message Event { enum EventType { PUT=0; DELETE=1; } EventType type=1; KeyValue kv=2;
  KeyValue prev_kv=3; }
"""

_AUTHENTICATION: Final = """
message UserAddOptions { bool no_password=1; }
message Permission { enum Type { READ=0; WRITE=1; READWRITE=2; } Type permType=1; bytes key=2;
  bytes range_end=3; }
message User { bytes name=1; bytes password=2; repeated string roles=3; UserAddOptions options=4; }
message Role { bytes name=1; repeated Permission keyPermission=2; }
"""

_LEASES: Final = """
message Lease { int64 ID=1; int64 TTL=2; int64 RemainingTTL=3; }
"""

_SERVER: Final = """
message ResponseHeader { uint64 cluster_id=1; uint64 member_id=2; int64 revision=3;
  uint64 raft_term=4; }

message RangeRequest {
  enum SortOrder { NONE=0; ASCEND=1; DESCEND=2; }
  enum SortTarget { KEY=0; VERSION=1; CREATE=2; MOD=3; VALUE=4; }
  bytes key=1; bytes range_end=2; int64 limit=3; int64 revision=4; SortOrder sort_order=5;
  SortTarget sort_target=6; bool serializable=7; bool keys_only=8; bool count_only=9;
  int64 min_mod_revision=10; int64 max_mod_revision=11; int64 min_create_revision=12;
  int64 max_create_revision=13; }
message RangeResponse { ResponseHeader header=1; repeated mvccpb.KeyValue kvs=2; bool more=3;
  int64 count=4; }
message PutRequest { bytes key=1; bytes value=2; int64 lease=3; bool prev_kv=4; bool ignore_value=5;
  bool ignore_lease=6; }
message PutResponse { ResponseHeader header=1; mvccpb.KeyValue prev_kv=2; }
message DeleteRangeRequest { bytes key=1; bytes range_end=2; bool prev_kv=3; }
message DeleteRangeResponse { ResponseHeader header=1; int64 deleted=2;
  repeated mvccpb.KeyValue prev_kvs=3; }
message RequestOp { oneof request { RangeRequest request_range=1; PutRequest request_put=2;
  DeleteRangeRequest request_delete_range=3; TxnRequest request_txn=4; } }
message ResponseOp { oneof response { RangeResponse response_range=1; PutResponse response_put=2;
  DeleteRangeResponse response_delete_range=3; TxnResponse response_txn=4; } }
message Compare {
  enum CompareResult { EQUAL=0; GREATER=1; LESS=2; NOT_EQUAL=3; }
  enum CompareTarget { VERSION=0; CREATE=1; MOD=2; VALUE=3; LEASE=4; }
  CompareResult result=1; CompareTarget target=2; bytes key=3;
  oneof target_union { int64 version=4; int64 create_revision=5; int64 mod_revision=6;
    bytes value=7; int64 lease=8; }
  bytes range_end=64; }
message TxnRequest { repeated Compare compare=1; repeated RequestOp success=2;
  repeated RequestOp failure=3; }
message TxnResponse { ResponseHeader header=1; bool succeeded=2; repeated ResponseOp responses=3; }
message CompactionRequest { int64 revision=1; bool physical=2; }

message WatchRequest { oneof request_union { WatchCreateRequest create_request=1;
  WatchCancelRequest cancel_request=2; WatchProgressRequest progress_request=3; } }
message WatchCreateRequest {
  enum FilterType { NOPUT=0; NODELETE=1; }
  bytes key=1; bytes range_end=2; int64 start_revision=3; bool progress_notify=4;
  repeated FilterType filters=5; bool prev_kv=6; int64 watch_id=7; bool fragment=8; }
message WatchCancelRequest { int64 watch_id=1; }
message WatchResponse { ResponseHeader header=1; int64 watch_id=2; bool created=3; bool canceled=4;
  int64 compact_revision=5; string cancel_reason=6; bool fragment=7;
  repeated mvccpb.Event events=11; }

message LeaseGrantRequest { int64 TTL=1; int64 ID=2; }
message LeaseGrantResponse { ResponseHeader header=1; int64 ID=2; int64 TTL=3; string error=4; }
message LeaseRevokeRequest { int64 ID=1; }
message LeaseKeepAliveRequest { int64 ID=1; }
message LeaseKeepAliveResponse { ResponseHeader header=1; int64 ID=2; int64 TTL=3; }
message LeaseTimeToLiveRequest { int64 ID=1; bool keys=2; }
message LeaseTimeToLiveResponse { ResponseHeader header=1; int64 ID=2; int64 TTL=3;
  int64 grantedTTL=4; repeated bytes keys=5; }
message LeaseStatus { int64 ID=1; }
message LeaseLeasesResponse { ResponseHeader header=1; repeated LeaseStatus leases=2; }

message Member { uint64 ID=1; string name=2; repeated string peerURLs=3;
  repeated string clientURLs=4; bool isLearner=5; }
message MemberAddRequest { repeated string peerURLs=1; bool isLearner=2; }
message MemberAddResponse { ResponseHeader header=1; Member member=2; repeated Member members=3; }
message MemberRemoveRequest { uint64 ID=1; }
message MemberRemoveResponse { ResponseHeader header=1; repeated Member members=2; }
message MemberUpdateRequest { uint64 ID=1; repeated string peerURLs=2; }
message MemberUpdateResponse { ResponseHeader header=1; repeated Member members=2; }
message MemberListRequest { bool linearizable=1; }
message MemberListResponse { ResponseHeader header=1; repeated Member members=2; }
message MemberPromoteRequest { uint64 ID=1; }
message MemberPromoteResponse { ResponseHeader header=1; repeated Member members=2; }

enum AlarmType { NONE=0; NOSPACE=1; CORRUPT=2; }
message AlarmRequest { enum AlarmAction { GET=0; ACTIVATE=1; DEACTIVATE=2; } AlarmAction action=1;
  uint64 memberID=2; AlarmType alarm=3; }
message AlarmMember { uint64 memberID=1; AlarmType alarm=2; }
message AlarmResponse { ResponseHeader header=1; repeated AlarmMember alarms=2; }
message StatusResponse { ResponseHeader header=1; string version=2; int64 dbSize=3; uint64 leader=4;
  uint64 raftIndex=5; uint64 raftTerm=6; uint64 raftAppliedIndex=7; repeated string errors=8;
  int64 dbSizeInUse=9; bool isLearner=10; }
message HashResponse { ResponseHeader header=1; uint32 hash=2; }
message HashKVRequest { int64 revision=1; }
message HashKVResponse { ResponseHeader header=1; uint32 hash=2; int64 compact_revision=3; }
message SnapshotResponse { ResponseHeader header=1; uint64 remaining_bytes=2; bytes blob=3; }
message MoveLeaderRequest { uint64 targetID=1; }
message DowngradeRequest { enum DowngradeAction { VALIDATE=0; ENABLE=1; CANCEL=2; }
  DowngradeAction action=1; string version=2; }
message DowngradeResponse { ResponseHeader header=1; string version=2; }

message AuthStatusResponse { ResponseHeader header=1; bool enabled=2; uint64 authRevision=3; }
message AuthenticateRequest { string name=1; string password=2; }
message AuthenticateResponse { ResponseHeader header=1; string token=2; }
message AuthUserAddRequest { string name=1; string password=2; authpb.UserAddOptions options=3;
  string hashedPassword=4; }
message AuthUserGetRequest { string name=1; }
message AuthUserGetResponse { ResponseHeader header=1; repeated string roles=2; }
message AuthUserListResponse { ResponseHeader header=1; repeated string users=2; }
message AuthUserDeleteRequest { string name=1; }
message AuthUserChangePasswordRequest { string name=1; string password=2; string hashedPassword=3; }
message AuthUserGrantRoleRequest { string user=1; string role=2; }
message AuthUserRevokeRoleRequest { string name=1; string role=2; }
message AuthRoleAddRequest { string name=1; }
message AuthRoleGetRequest { string role=1; }
message AuthRoleGetResponse { ResponseHeader header=1; repeated authpb.Permission perm=2; }
message AuthRoleListResponse { ResponseHeader header=1; repeated string roles=2; }
message AuthRoleDeleteRequest { string role=1; }
message AuthRoleGrantPermissionRequest { string name=1; authpb.Permission perm=2; }
message AuthRoleRevokePermissionRequest { string role=1; bytes key=2; bytes range_end=3; }
"""

_WITHOUT_FIELDS: Final = """
WatchProgressRequest LeaseLeasesRequest StatusRequest DefragmentRequest HashRequest SnapshotRequest
AuthEnableRequest AuthDisableRequest AuthStatusRequest AuthUserListRequest AuthRoleListRequest
"""

_WITH_HEADER_ONLY: Final = """
CompactionResponse LeaseRevokeResponse DefragmentResponse MoveLeaderResponse AuthEnableResponse
AuthDisableResponse AuthUserAddResponse AuthUserDeleteResponse AuthUserChangePasswordResponse
AuthUserGrantRoleResponse AuthUserRevokeRoleResponse AuthRoleAddResponse AuthRoleDeleteResponse
AuthRoleGrantPermissionResponse AuthRoleRevokePermissionResponse
"""

# Log entries that servers propose: a part of an imported snapshot, a server that an operator adds,
# a server that has joined, a server's attributes, and a checksum of all keys.
_OWN: Final = """
message ImportRequest { int64 start=1; int64 size=2; bytes part=3; }
message AwaitRequest { uint64 ID=1; repeated string peerURLs=2; bool isLearner=3;
  int64 learnersMax=4; }
message EnterRequest { string raftID=1; repeated string peerURLs=2; }
message PublishRequest { uint64 ID=1; string name=2; string clientURLs=3; string peerURLs=4;
  uint32 level=5; }
message ChecksumRequest { int64 revision=1; uint32 hash=2; }
"""

_LOCK: Final = """
message LockRequest { bytes name=1; int64 lease=2; }
message LockResponse { etcdserverpb.ResponseHeader header=1; bytes key=2; }
message UnlockRequest { bytes key=1; }
message UnlockResponse { etcdserverpb.ResponseHeader header=1; }
"""

_ELECTION: Final = """
message LeaderKey { bytes name=1; bytes key=2; int64 rev=3; int64 lease=4; }
message CampaignRequest { bytes name=1; int64 lease=2; bytes value=3; }
message CampaignResponse { etcdserverpb.ResponseHeader header=1; LeaderKey leader=2; }
message LeaderRequest { bytes name=1; }
message LeaderResponse { etcdserverpb.ResponseHeader header=1; mvccpb.KeyValue kv=2; }
message ResignRequest { LeaderKey leader=1; }
message ResignResponse { etcdserverpb.ResponseHeader header=1; }
message ProclaimRequest { LeaderKey leader=1; bytes value=2; }
message ProclaimResponse { etcdserverpb.ResponseHeader header=1; }
"""

# gRPC's own messages.
_HEALTH: Final = """
message HealthCheckRequest { string service=1; }
message HealthCheckResponse {
  enum ServingStatus { UNKNOWN=0; SERVING=1; NOT_SERVING=2; SERVICE_UNKNOWN=3; }
  ServingStatus status=1; }
"""

_REFLECTION: Final = """
message ExtensionRequest { string containing_type=1; int32 extension_number=2; }
message ServerReflectionRequest { string host=1; oneof message_request { string file_by_filename=3;
  string file_containing_symbol=4; ExtensionRequest file_containing_extension=5;
  string all_extension_numbers_of_type=6; string list_services=7; } }
message FileDescriptorResponse { repeated bytes file_descriptor_proto=1; }
message ServiceResponse { string name=1; }
message ListServiceResponse { repeated ServiceResponse service=1; }
message ErrorResponse { int32 error_code=1; string error_message=2; }
message ServerReflectionResponse { string valid_host=1; ServerReflectionRequest original_request=2;
  oneof message_response { FileDescriptorResponse file_descriptor_response=4;
  ListServiceResponse list_services_response=6; ErrorResponse error_response=7; } }
"""

#: The `.proto` definitions by protobuf package name. A package depends only on packages that
#: precede it in this dictionary.
PACKAGES: Final = {
    "mvccpb": _KEYS,
    "authpb": _AUTHENTICATION,
    "leasepb": _LEASES,
    "etcdserverpb": _SERVER
    + "".join(f"message {name} {{ }}\n" for name in _WITHOUT_FIELDS.split())
    + "".join(
        f"message {name} {{ ResponseHeader header=1; }}\n" for name in _WITH_HEADER_ONLY.split()
    ),
    "v3lockpb": _LOCK,
    "v3electionpb": _ELECTION,
    "grpc.health.v1": _HEALTH,
    "grpc.reflection.v1": _REFLECTION,
    "shoalpb": _OWN,
}
