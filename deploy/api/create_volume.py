"""An example client of Quoin's gRPC API: creates a volume, and lists all volumes. See docs/reference/api.md."""

import argparse
import itertools
import secrets
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TypeVar

import grpc
from google.protobuf.message import Message
from quoin.v1.cluster_pb2 import CreateVolumeRequest, ListVolumesReply, ListVolumesRequest, Refusal, Volume

Reply = TypeVar("Reply", bound=Message)

ATTEMPT_SECONDS = 5
PATIENCE_SECONDS = 30
UNANSWERED = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)
OPTIONS = (
    ("grpc.ssl_target_name_override", "manager.quoin.internal"),
    ("grpc.max_receive_message_length", 256 << 20),
    ("grpc.enable_http_proxy", 0),
)


class Cluster:
    def __init__(self, managers: list[str], identity: bytes) -> None:
        tls = grpc.ssl_channel_credentials(root_certificates=identity, private_key=identity, certificate_chain=identity)
        self.channels = itertools.cycle([grpc.secure_channel(address, tls, OPTIONS) for address in managers])
        self.channel = next(self.channels)

    def call(self, method: str, request: Message, reply: type[Reply]) -> Reply:
        # A manager that did not answer may have carried out the request, so all attempts have the same id.
        metadata = (("quoin-request-id", secrets.token_hex(16)),)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            path = f"/quoin.v1.Cluster/{method}"
            send = self.channel.unary_unary(path, type(request).SerializeToString, reply.FromString)
            try:
                return send(request, metadata=metadata, timeout=ATTEMPT_SECONDS)
            except grpc.RpcError as error:
                if error.code() not in UNANSWERED or time.monotonic() > deadline:
                    raise
            self.channel = next(self.channels)
            time.sleep(0.2)

    def volumes(self) -> Iterator[Volume]:
        request = ListVolumesRequest(page_size=100, without_segments=True)
        while True:
            page = self.call("ListVolumes", request, ListVolumesReply)
            yield from page.volumes
            if not page.next:
                return
            request.after = page.next


def code_of(error: grpc.RpcError) -> str:
    for header in error.trailing_metadata() or ():
        if header.key == "quoin-refusal-bin":
            return Refusal.FromString(header.value).code
    return error.code().name


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--managers", required=True, metavar="HOST:PORT,...")
    parser.add_argument("--identity", required=True, type=Path)
    parser.add_argument("--size-mib", required=True, type=int)
    parser.add_argument("name")
    options = parser.parse_args()
    try:
        cluster = Cluster(options.managers.split(","), options.identity.read_bytes())
        cluster.call("CreateVolume", CreateVolumeRequest(name=options.name, size_bytes=options.size_mib << 20), Volume)
        for volume in cluster.volumes():
            print(volume.name, volume.size_bytes)
    except grpc.RpcError as error:
        sys.exit(f"error: {code_of(error)}: {error.details()}")
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
