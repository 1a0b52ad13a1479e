"""Workflows on a pool with one ComfyUI server, which is the stand-in unless a real one is set."""

import io
import json
import os
import pickle
import re

import httpx
import PIL.Image
import PIL.PngImagePlugin
import pytest

import atelier_client as atelier
from atelier_client._outputs import parse_outputs, safe_name
from atelier_client._watch import Watch
from layout import ROOT, eventually
from relay import lose_response


@pytest.fixture(scope="module")
def studio(cluster):
    cluster.command("pool")
    with cluster.client() as client:
        eventually(lambda: client.pools()[0].slots)
    return "studio"


def node(kind, title="", **inputs):
    return {"class_type": kind, "inputs": inputs, "_meta": {"title": title or kind}}


def saving(source):
    return node("SaveImage", images=[source, 0], filename_prefix="test")


def empty():
    return node("EmptyImage", width=16, height=16, batch_size=1, color=0)


def inverting():
    load, invert = node("LoadImage", image="photo.png"), node("ImageInvert", image=["1", 0])
    return {"1": load, "2": invert, "9": saving("2")}


def png(colour):
    file = io.BytesIO()
    PIL.Image.new("RGB", (16, 16), colour).save(file, "PNG")
    return file.getvalue()


def colour_of(job):
    return job.images[0].pil().getpixel((0, 0))


def test_a_workflow_runs_from_a_file_with_an_input(studio, connect, tmp_path):
    client = connect()
    (tmp_path / "invert.json").write_text(json.dumps(inverting()), encoding="utf-16")
    (tmp_path / "photo.png").write_bytes(png("red"))
    job = client.run_workflow(
        tmp_path / "invert.json", pool=studio, inputs=[tmp_path / "photo.png"]
    )
    [file] = job.outputs.files
    assert (file.node, file.media_type, file.saved) == ("9", "image/png", True)
    assert (job.pool, job.workflow.nodes, colour_of(job)) == (studio, 3, (0, 255, 255))
    [path] = job.outputs.save(tmp_path / "out")
    assert (path.name, path.read_bytes()) == (file.name, job.images[0].bytes)
    assert pickle.loads(pickle.dumps(job)).outputs.files[0].bytes == file.bytes
    assert job.id in [it.id for it in client.list(pool=studio)]
    assert client.get(job).images[0].bytes == file.bytes
    assert job.id in repr(job) and "<img" in job._repr_html_()


def test_an_input_may_be_bytes_an_open_file_or_an_output(studio, client):
    graph = inverting()
    first = client.run_workflow(graph, inputs={"photo.png": png("blue")})
    assert (colour_of(first), graph) == ((255, 255, 0), inverting())
    for source in (io.BytesIO(png("yellow")), first.outputs.files[0]):
        job = client.run_workflow(json.dumps(graph), inputs={"1.image": source}, progress=True)
        assert colour_of(job) == (0, 0, 255)


def test_the_example_of_the_manual_runs(studio, client, tmp_path, monkeypatch):
    guide = (ROOT / "docs/guides/python.md").read_text("utf-8")
    [example] = re.findall("```py\n(.*?)```", guide, re.S)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "portrait.json").write_text(json.dumps(inverting()))
    (tmp_path / "photo.png").write_bytes(png("red"))
    exec(example, {"client": client})
    assert os.listdir("out") == ["me_00001_.png"]


def test_a_saved_image_is_a_workflow(studio, client):
    first = client.run_workflow({"1": empty(), "9": saving("1")}, set={"1.color": 0xFF0000})
    again = client.run_workflow(first.images[0].bytes, set={"EmptyImage.width": 32})
    assert (colour_of(again), again.images[0].pil().size) == ((255, 0, 0), (32, 16))


def test_texts_and_videos_are_outputs_but_no_images(studio, connect):
    graph = {
        "1": empty(),
        "2": node("TestSaveVideo", images=["1", 0], filename_prefix="video/test", size=100),
        "3:1.2": node("PrimitiveString", "Caption", value="a cat"),
        "4": node("PreviewAny", source=["3:1.2", 0]),
    }
    client = connect()
    job = client.wait(client.submit_workflow(graph, set={"Caption.value": 7}), download=False)
    [video] = job.outputs.files
    assert (job.images, client.get(job).images, job.outputs.texts) == ([], [], {"4": ["7"]})
    assert (video.media_type, video.name[-4:], len(video.bytes)) == ("video/mp4", ".mp4", 100)


def test_many_frames_are_files_and_images(studio, connect, tmp_path):
    graph = {"1": empty(), "9": saving("1")}
    values = {"1.batch_size": 81, "1.color": 0x00FF00, "9.filename_prefix": "frame"}
    job = connect().run_workflow(graph, set=values)
    assert job.outputs.by_node["9"]["images"] == [{"packed": it} for it in range(81)]
    assert [it.pil().getpixel((0, 0)) for it in job.images] == [(0, 255, 0)] * 81
    paths = job.outputs.save(tmp_path)
    assert [it.read_bytes() for it in paths] == [it.bytes for it in job.images]
    assert all(re.fullmatch(r"frame_\d{5}_\.png", it.name) for it in paths)


def test_a_large_video_is_saved_in_ranges(studio, connect, relay, tmp_path):
    size, node_1 = (65 << 20) + 8, relay()
    video = node("TestSaveVideo", images=["1", 0], filename_prefix="large", size=size)
    job = connect(node_1.url).run_workflow({"1": empty(), "2": video}, download=False)
    [path] = job.outputs.save(tmp_path)
    content = path.read_bytes()
    assert (path.suffix, len(content), job.images) == (".mp4", size, [])
    offsets = range(1 << 20, size, 1 << 20)
    assert [int.from_bytes(content[it : it + 8], "big") for it in offsets] == list(offsets)
    assert ["range" in it.headers for it in node_1.sent("/outputs/0")] == [True] * 5


def test_progress_names_the_node(studio, client):
    sleep = node("TestSleep", images=["1", 0], seconds=300.0, steps=1000)
    job = client.submit_workflow({"1": empty(), "2": sleep, "9": saving("2")})
    event = next(it for it in client.watch(job, previews=True) if it.preview)
    assert client.cancel(job).phase == "cancelled"
    assert (event.progress.stage, event.preview.pil().format) == ("node:2", "JPEG")


def test_a_lost_response_makes_no_second_job(studio, cluster, relay):
    lossy, other = relay("/workflows", lose_response), relay()
    with cluster.client([lossy.url, other.url]) as client:
        before = len(list(client.list(pool=studio)))
        client.run_workflow(inverting(), inputs={"photo.png": png("green")})
        assert len(list(client.list(pool=studio))) == before + 1
    assert lossy.sent("/workflows")[0].content == other.sent("/workflows")[0].content


def test_an_expired_input_is_uploaded_again(studio, cluster, relay):
    lost = iter([httpx.Response(201, json={"name": f"{'a' * 64}-{'0' * 16}.png", "bytes": 1})])
    forgetful = relay("/inputs", lambda forward: next(lost, None) or forward())
    with cluster.client(forgetful.url) as client:
        job = client.run_workflow(inverting(), inputs={"photo.png": png("white")})
        assert (colour_of(job), len(forgetful.sent("/inputs"))) == ((0, 0, 0), 2)
        with pytest.raises(atelier.NotFoundError, match="absent"):
            client.submit_workflow(inverting(), inputs={"photo.png": png("white")}, pool="absent")
    assert len(forgetful.sent("/inputs")) == 3


def test_pools_are_managed_by_an_admin(studio, cluster, client):
    with cluster.client(api_key=cluster.admin_key) as admin:
        assert admin.add_pool("fast", protocol="openai-images").tenants == ["*"]
        assert [(it.name, it.workers) for it in client.pools()] == [("fast", 0), (studio, 1)]
        assert (admin.scaling(pool=studio).slots, admin.scaling().pool) == (1, None)
        with pytest.raises(atelier.ConflictError):
            admin.remove_pool(studio)
        with pytest.raises(atelier.InvalidRequestError):
            admin.remove_pool("../keys/app")
        admin.remove_pool("fast")
        assert [it.name for it in admin.pools()] == [studio]


def test_an_older_node_is_named_as_the_cause(cluster, relay):
    body = {"error": {"code": "not_found", "message": "", "details": [{"code": "path_not_found"}]}}
    older = relay("/workflows", lambda _: httpx.Response(404, json=body))
    with pytest.raises(atelier.ConfigurationError, match="upgrade"):
        cluster.client(older.url).submit_workflow(inverting())
    ignoring = relay("/scaling", lambda _: httpx.Response(200, json={"slots": 3}))
    with pytest.raises(atelier.ConfigurationError, match="upgrade"):
        cluster.client(ignoring.url).scaling(pool="studio")


@pytest.mark.parametrize(
    ("workflow", "arguments", "message"),
    [
        (inverting(), {"inputs": {"me.png": b"a"}}, "1.image = 'photo.png'"),
        (inverting(), {"inputs": {"photo.png": b"a", "1.image": b"b"}}, "already has a file"),
        (inverting(), {"inputs": {"2.image": b"a"}}, "not a string"),
        (inverting(), {"inputs": {"photo.png": io.BytesIO()}}, "the file is empty"),
        (inverting(), {"inputs": [b"a"]}, "no file name"),
        (inverting(), {"set": {"3.seed": 7}}, r"1 \(LoadImage\), 2 \(ImageInvert\)"),
        (inverting(), {"set": {"9.prefix": "a"}}, "it has images, filename_prefix"),
        (inverting(), {"set": {"2.image": "a.png"}}, "if it is a link"),
        (inverting(), {"pol": "studio"}, "did you mean 'pool'"),
        ({"1": empty()}, {"set": {"1.width": "32"}}, "expected a number"),
        ({"1": empty()}, {"set": {"1.width": float("nan")}}, "not valid JSON"),
        ({"1": empty(), "2": empty()}, {"set": {"EmptyImage.width": 8}}, "1.width, 2.width"),
        ({"nodes": [], "links": []}, {}, "editor's format"),
        ('{"1": {}, "1": {}}', {}, "occurs twice"),
        pytest.param(png("red"), {}, "holds no workflow", id="png"),
    ],
)
def test_a_mistake_is_reported_before_any_request(cluster, relay, workflow, arguments, message):
    unused = relay()
    with pytest.raises((atelier.InvalidRequestError, TypeError), match=message):
        cluster.client(unused.url).run_workflow(workflow, **arguments)
    assert not unused.requests


@pytest.mark.parametrize(
    ("reported", "media_type", "expected"),
    [
        ("猫 (1).PNG", "image/png", "猫 (1).png"),
        ("../../.ssh/authorized_keys", "image/png", "authorized_keys.png"),
        ("C:\\Windows\\a:b?.exe", "image/png", "a_b_.png"),
        ("..", "video/mp4", "output.mp4"),
        ("nul.tar.png", "image/png", "_nul.tar.png"),
        ("mesh.glb", "application/octet-stream", "mesh.glb"),
        ("conftest.py", "application/octet-stream", "conftest.py.bin"),
        (".bashrc", "application/octet-stream", "bashrc.bin"),
    ],
)
def test_a_reported_name_becomes_a_harmless_one(reported, media_type, expected):
    assert ".".join(safe_name(reported, media_type)) == expected


def test_saving_replaces_nothing_and_stays_in_its_directory(tmp_path):
    names = ["../a.png", "A.png", "link.png"]
    manifest = {"files": [{"filename": it} for it in names], "outputs": {}}
    artifacts = [{"media_type": "image/png", "digest": ""}] * 3
    outputs = parse_outputs("JOB", manifest, artifacts, lambda index, _: bytes([index]))
    out = tmp_path / "out"
    out.mkdir()
    (out / "a.png").write_text("mine")
    (out / "link.png").symlink_to("../outside")
    for _ in range(2):
        assert [it.name for it in outputs.save(out)] == ["a-JOB.png", "A-1.png", "link-JOB.png"]
    assert (os.listdir(tmp_path), (out / "a.png").read_text()) == (["out"], "mine")
    (out / "a-JOB.png").write_text("edited")
    with pytest.raises(FileExistsError):
        outputs.save(out)


def test_a_jpeg_is_converted_when_saved_as_png(tmp_path):
    file = io.BytesIO()
    PIL.Image.new("RGB", (8, 8)).save(file, "JPEG")
    path = atelier.Image(file.getvalue(), 0).save(tmp_path / "a.png")
    assert PIL.Image.open(path).format == "PNG"


def test_the_label_of_a_generated_image_survives_conversions(tmp_path):
    label = (
        '<rdf:Description rdf:about="" '
        'xmlns:Iptc4xmpExt="http://iptc.org/std/Iptc4xmpExt/2008-02-29/">'
        "<Iptc4xmpExt:DigitalSourceType>"
        "http://cv.iptc.org/newscodes/digitalsourcetype/trainedAlgorithmicMedia"
        "</Iptc4xmpExt:DigitalSourceType><TC260:AIGC>画室</TC260:AIGC></rdf:Description>"
    ).encode()
    path = tmp_path / "source.webp"
    PIL.Image.new("RGB", (8, 8)).save(path, xmp=label)
    for name in ["a.jpg", "a.png", "a.webp"]:
        path = atelier.Image(path.read_bytes(), 0).save(tmp_path / name)
        with PIL.Image.open(path) as image:
            assert label in image.info["xmp"]
        assert path.read_bytes().count(label) == 1

    prompt = PIL.PngImagePlugin.PngInfo()
    prompt.add_itxt("parameters", label)
    PIL.Image.new("RGB", (8, 8)).save(tmp_path / "b.png", pnginfo=prompt)
    path = atelier.Image((tmp_path / "b.png").read_bytes(), 0).save(tmp_path / "b.jpg")
    assert label not in path.read_bytes()


def test_the_nodes_of_a_workflow_come_in_any_order():
    watch = Watch(atelier.AsyncClient("http://127.0.0.1:0")._transport, "", previews=False)
    steps = [(7, "9", 4), (7, "10", 0), (7, "10", 0), (7, "3", 0), (6, "9", 5)]
    progress = [{"token": t, "image": 0, "stage": f"node:{n}", "step": s} for t, n, s in steps]
    are_new = [watch._advance("step", {"progress": it}) for it in progress]
    assert are_new == [True, True, False, True, False]
