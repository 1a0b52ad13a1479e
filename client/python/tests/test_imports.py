import PIL.Image
import PIL.PngImagePlugin
import pytest

import atelier_client as atelier
from layout import ROOT


def test_an_imported_jpeg_gives_the_same_image(client, tmp_path):
    job = client.generate("a (cat:1.3) ", raw_prompt=True, width=96, height=64, steps=2)
    found = client.import_parameters(job.images[0].save(tmp_path / "cat.jpg"))
    assert (found.needs, found.warnings) == ([], [])
    again = client.generate(found.prompt, **found.options)
    assert (again.prompt, again.images[0].digest) == (job.prompt, job.images[0].digest)


def test_an_import_warns_of_what_it_lost_and_lists_loras_by_name(client):
    with pytest.warns(atelier.AtelierWarning) as issued:
        found = client.import_parameters(ROOT / "node/tests/comfyui/lora-fused-alpha.png")
    assert found.options["loras"] == {"kohya": 1}
    assert "import_lora_text_encoder" in [it.message.code for it in issued]


def test_an_image_without_parameters_is_an_error(client):
    with pytest.raises(atelier.InvalidRequestError, match="no generation parameters"):
        client.import_parameters(PIL.Image.new("RGB", (64, 64)))


def test_an_unknown_format_is_told_from_no_metadata(client, tmp_path):
    texts = PIL.PngImagePlugin.PngInfo()
    texts.add_text("Comment", '{"prompt": "a fox", "uc": "blurry"}')
    PIL.Image.new("RGB", (64, 64)).save(tmp_path / "fox.png", pnginfo=texts)
    with pytest.raises(atelier.InvalidRequestError, match="unknown format"):
        client.import_parameters(tmp_path / "fox.png")
