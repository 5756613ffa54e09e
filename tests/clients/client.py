"""A client with grpcio; see build.sh."""

import sys

import grpc
import rpc_pb2 as pb
import rpc_pb2_grpc as services

TIMEOUT_SECONDS = 5


def one_round(channel: grpc.Channel, value: bytes) -> str:
    kv = services.KVStub(channel)
    put = kv.Put(pb.PutRequest(key=b"k", value=value), timeout=TIMEOUT_SECONDS)
    read = kv.Range(pb.RangeRequest(key=b"k"), timeout=TIMEOUT_SECONDS)
    create = pb.WatchCreateRequest(key=b"k", start_revision=put.header.revision)
    requests = iter([pb.WatchRequest(create_request=create)])
    watch = services.WatchStub(channel).Watch(requests, timeout=TIMEOUT_SECONDS)
    event = next(event for response in watch for event in response.events)
    watch.cancel()
    return f"{read.kvs[0].value.decode()} {event.kv.value.decode()}"


def main() -> None:
    channel = grpc.insecure_channel(f"ipv4:{sys.argv[1]}", [("grpc.lb_policy_name", "round_robin")])
    for line in sys.stdin:
        try:
            print(one_round(channel, line.strip().encode()), flush=True)
        except grpc.RpcError as error:
            print(repr(error.details()), flush=True)


main()
