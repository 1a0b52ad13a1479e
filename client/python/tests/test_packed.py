"""Packed results, from a transport that stands for a node."""

import asyncio
import os
import pickle

import pytest

import atelier_client as atelier
from atelier_client._jobs import Jobs
from atelier_client._models import Job, parse

CONTENTS = [b"0123456789", b"png", b""]
MANIFEST = {
    "files": [{"node": "", "filename": "outputs.tar.000", "type": "output"}],
    "outputs": {"9": {"images": [{"packed": 0}]}},
    "packed": [
        {"node": "9", "filename": name, "type": kind, "media_type": media_type}
        | {"bytes": len(content), "digest": name, "later": 1}
        for content, (name, kind, media_type) in zip(
            CONTENTS,
            [
                ("a.mp4", "output", "video/mp4"),
                ("b.png", "temp", "image/png"),
                ("c.txt", "output", "application/octet-stream"),
            ],
            strict=True,
        )
    ],
}


class Node:
    def __init__(self):
        self.ranges = []
        self.ignores_ranges = False

    async def request(self, _method, path, _expect="", headers=None):
        if path == "/jobs/J":
            return {"images": [{"media_type": "application/octet-stream", "digest": "part"}]}
        if path == "/jobs/J/outputs":
            return MANIFEST
        content = CONTENTS[int(path.removeprefix("/jobs/J/outputs/"))]
        if not headers or self.ignores_ranges:
            return content
        self.ranges.append(headers["Range"].removeprefix("bytes="))
        first, last = map(int, self.ranges[-1].split("-"))
        return content[first : last + 1]

    def job(self, download):
        job = parse(Job, dict.fromkeys(Job.__dataclass_fields__, "") | {"id": "J"})
        return asyncio.run(Jobs(self)._with_outputs(job, download))


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setattr("atelier_client._outputs._CHUNK_BYTES", 4)
    return Node()


def test_the_files_are_those_within_the_parts(node, tmp_path):
    outputs = pickle.loads(pickle.dumps(node.job(download=True).outputs))
    described = [(it.name, it.saved, it.digest) for it in outputs.files]
    assert described == [
        ("a.mp4", True, "a.mp4"),
        ("b.png", False, "b.png"),
        ("c.txt", True, "c.txt"),
    ]
    assert [it.read_bytes() for it in outputs.save(tmp_path)] == CONTENTS
    assert [it.bytes for it in node.job(download=False).images] == [b"png"]
    assert not node.ranges


def test_a_file_is_saved_in_ranges_and_not_kept(node, tmp_path):
    video = node.job(download=False).outputs.files[0]
    for save in (video.save, lambda path: asyncio.run(video.asave(path))):
        assert save(tmp_path / "v.mp4").read_bytes() == CONTENTS[0]
    assert node.ranges == ["0-3", "4-7", "8-9"] * 2


def test_saving_again_recognises_only_exact_copies(node, tmp_path):
    outputs = node.job(download=False).outputs
    (tmp_path / "a.mp4").write_bytes(CONTENTS[0] + b"!")
    for _ in range(2):
        assert [it.name for it in outputs.save(tmp_path)] == ["a-J.mp4", "b.png", "c.txt"]


def test_an_ignored_range_leaves_no_file(node, tmp_path):
    node.ignores_ranges = True
    with pytest.raises(atelier.ConfigurationError, match="Range"):
        node.job(download=False).outputs.save(tmp_path)
    assert not os.listdir(tmp_path)
