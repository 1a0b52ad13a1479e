"""A stand-in for ComfyUI 0.33.0 that needs no PyTorch. `../exchanges` holds it to the real one."""

from typing import Any

Json = dict[str, Any]
