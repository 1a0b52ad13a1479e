"""Uses a node's ControlNet `union` with the unmodified webuiapi, and checks the jobs that result."""

import json
import sys
import urllib.request

import webuiapi
from PIL import Image

ADDRESS = sys.argv[1]
HOST, PORT = ADDRESS.split(":")


def newest_job():
    with urllib.request.urlopen(f"http://{ADDRESS}/api/v1/jobs?limit=1") as response:
        return json.load(response)["jobs"][0]


def error_of(call):
    try:
        call()
    except RuntimeError as error:
        return error.args[1]
    raise AssertionError("expected an error")


api = webuiapi.WebUIApi(host=HOST, port=int(PORT))
assert api.controlnet_version() == 3
assert api.controlnet_model_list() == ["union"]
assert "canny" in api.controlnet_module_list()

image = Image.linear_gradient("L").resize((96, 64)).convert("RGB")
size = {"prompt": "a cat", "width": 64, "height": 64}
unit = webuiapi.ControlNetUnit(
    image=image, model="union", module="canny", weight=0.7, guidance_end=0.8
)
result = api.txt2img(**size, sampler_name="DPM++ 2M", scheduler="beta", controlnet_units=[unit])
job = newest_job()
expected = {
    "sampler": "dpmpp_2m",
    "scheduler": "beta",
    "control": "union:0.7",
    "control_end": 0.8,
    "control_preprocess": "canny",
    "canny_low": 64,
}
assert {name: job[name] for name in expected} == expected and job["control_image"], job
assert 'ControlNet: "union:0.7"' in result.image.info["parameters"], result.image.info

api.txt2img(
    **size,
    controlnet_units=[
        webuiapi.ControlNetUnit(),
        webuiapi.ControlNetUnit(image=image, enabled=False),
    ],
)
assert "control" not in newest_job()

api.img2img(**size, images=[image], controlnet_units=[webuiapi.ControlNetUnit(model="union")])
job = newest_job()
assert job["control_image"] == job["image"], job

tile = webuiapi.ControlNetUnit(model="union", module="tile_resample", weight=0.5)
api.txt2img(**size, enable_hr=True, hr_scale=2, denoising_strength=0.3, controlnet_units=[tile])
job = newest_job()
assert (job["upscale_width"], job["upscale_strength"], job["upscale_control"]) == (
    128,
    0.3,
    "union:0.5",
), job

depth = webuiapi.ControlNetUnit(image=image, model="union", module="depth_midas")
assert "one of none, canny" in error_of(lambda: api.txt2img(**size, controlnet_units=[depth]))
other = webuiapi.ControlNetUnit(image=image, model="control_v11p_sd15_canny [d14c016b]")
assert "use one of union" in error_of(lambda: api.txt2img(**size, controlnet_units=[other]))
assert "one enabled unit" in error_of(lambda: api.txt2img(**size, controlnet_units=[unit, unit]))
