"""Generates an image over gRPC, and survives the loss of a node: generate.py PROMPT FILE"""

import os
import sys
import time
import uuid
from collections.abc import Callable
from itertools import cycle
from pathlib import Path
from typing import TypeVar

import grpc
from client.v1 import client_pb2 as pb
from client.v1.client_pb2_grpc import AtelierStub

T = TypeVar("T")
RETRYABLE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
FAILURES_MAX = 60
KEY = os.environ.get("ATELIER_API_KEY")
# The timeout also ends a watch on a node that has frozen.
CALL = {"timeout": 30, "metadata": [("authorization", f"Bearer {KEY}")] if KEY else []}


def connect(url: str) -> AtelierStub:
    address = url.split("://")[-1]
    if ca := os.environ.get("ATELIER_CA"):
        credentials = grpc.ssl_channel_credentials(Path(ca).read_bytes())
        return AtelierStub(grpc.secure_channel(address, credentials))
    return AtelierStub(grpc.insecure_channel(address))


class Generation:
    def __init__(self, urls: list[str]) -> None:
        self.nodes = cycle([connect(url) for url in urls])
        self.node = next(self.nodes)
        self.failures = 0
        self.log_index = 0

    def run(self, prompt: str) -> bytes:
        # With the same key, a retry gets the same job. Without random_seed, the seed is 0.
        request = pb.SubmitRequest(
            idempotency_key=str(uuid.uuid4()),
            random_seed=True,
            text_to_image=pb.TextToImage(prompt=prompt),
        )
        accepted = self.retry(lambda: self.node.Submit(request, **CALL))
        self.log_index = accepted.log_index

        job = self.retry(lambda: self.watch(accepted.job_id))
        if job.phase != pb.PHASE_SUCCEEDED:
            sys.exit(f"job {job.job_id} has no image: {job.error}")
        wanted = pb.GetArtifactRequest(digest=job.artifacts[0].digest)
        return self.retry(lambda: b"".join(it.data for it in self.node.GetArtifact(wanted, **CALL)))

    def watch(self, job_id: str) -> pb.Job:
        # With after_index, a watch that moves to another node never goes back in time.
        request = pb.WatchRequest(job_id=job_id, after_index=self.log_index)
        for event in self.node.Watch(request, **CALL):
            self.log_index, self.failures = event.log_index, 0
            at = event.progress
            print(pb.Phase.Name(event.job.phase), at.stage, at.step, flush=True)
        return event.job

    def retry(self, call: Callable[[], T]) -> T:
        while True:
            try:
                return call()
            except grpc.RpcError as error:
                self.failures += 1
                if error.code() not in RETRYABLE or self.failures > FAILURES_MAX:
                    sys.exit(f"{error.code().name}: {error.details()}")
                self.node = next(self.nodes)
                time.sleep(0.5)


if __name__ == "__main__":
    endpoints = os.environ.get("ATELIER_ENDPOINTS", "127.0.0.1:7861").split(",")
    Path(sys.argv[2]).write_bytes(Generation(endpoints).run(sys.argv[1]))
