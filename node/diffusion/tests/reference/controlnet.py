"""diffusers' ControlNet for Z-Image, with the refiner hints that version 0.42.1 drops.

VideoX-Fun, which trained the networks, adds those hints to the main stream. diffusers adds them only
to a private copy.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from diffusers import ZImageControlNetModel, ZImageTransformer2DModel
from safetensors.torch import load_file

# For a model of six layers: the places of the hints, the input channels, and the refiner's blocks.
LAYOUTS = {
    "1.0": ([0, 3], 16, None),
    "2.0": ([0, 2, 4], 33, "control_layers"),
    "2.1": ([0, 2, 4], 33, "control_noise_refiner"),
    "lite": ([0, 3], 33, "control_noise_refiner"),
}


def load(path: Path, layout: str, transformer: ZImageTransformer2DModel) -> ZImageControlNetModel:
    """Loads a generated file strictly, which also checks its names and shapes."""
    places, channels, refiner = LAYOUTS[layout]
    widths = {key: transformer.config[key] for key in ("dim", "n_heads", "n_kv_heads")}
    net = ZImageControlNetModel(places, [0, 1], channels, refiner, **widths)
    weights = load_file(path)
    if layout == "2.0":
        weights = {name: value for name, value in weights.items() if "noise_refiner" not in name}
    net.load_state_dict(weights)
    return net.eval()


@contextlib.contextmanager
def steering(
    net: ZImageControlNetModel, transformer: ZImageTransformer2DModel, scales: list[float]
) -> Iterator[None]:
    """Gives each step its own scale, and adds the refiner hints inside the transformer's pass."""
    remaining = iter(scales)
    scale, is_main = 0.0, False
    hints: list[Any] = []

    def begin(_module: Any, args: Any, kwargs: dict[str, Any]) -> tuple[Any, dict[str, Any]]:
        nonlocal scale, is_main
        scale, is_main = next(remaining), False
        hints.clear()
        return args, {**kwargs, "conditioning_scale": scale}

    def begin_main(*_: Any) -> None:
        nonlocal is_main
        is_main = True

    def keep_hint(_module: Any, _args: Any, output: Any) -> None:
        hints.append(output)

    def add_hint(_module: Any, _args: Any, output: Any) -> Any:
        return output + scale * hints.pop(0) if is_main else output

    with contextlib.ExitStack() as hooks:
        hooks.enter_context(net.register_forward_pre_hook(begin, with_kwargs=True))
        hooks.enter_context(transformer.register_forward_pre_hook(begin_main))
        if net.add_control_noise_refiner is not None:
            chain = getattr(net, net.add_control_noise_refiner)
            for control, block in zip(chain, transformer.noise_refiner):
                hooks.enter_context(control.after_proj.register_forward_hook(keep_hint))
                hooks.enter_context(block.register_forward_hook(add_hint))
        yield
