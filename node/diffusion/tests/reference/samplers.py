"""ComfyUI's schedules and samplers as a diffusers scheduler, in F64.

The updates keep the form that they have in ComfyUI's `comfy/k_diffusion/sampling.py`. The engine
reduces them to four coefficients, so the two derivations check each other.
"""

import math
from collections.abc import Callable
from typing import Any

import numpy as np
import scipy.stats
import torch
from diffusers import FlowMatchEulerDiscreteScheduler

SAMPLERS = ["euler", "res_multistep", "dpmpp_2m", "dpmpp_2m_sde", "euler_ancestral", "lcm"]
SCHEDULERS = ["linear", "simple", "beta", "beta57", "sgm_uniform"]


def shifted(level: float, shift: float) -> float:
    return shift * level / (1 + (shift - 1) * level)


def schedule(name: str, steps: int, shift: float) -> list[float]:
    """Returns the sigmas, with the final 0."""
    table = [shifted((i + 1) / 1000, shift) for i in range(1000)]
    if name == "linear":
        sigmas = [shifted(level, shift) for level in np.linspace(1, 1 / steps, steps)]
    elif name == "simple":
        sigmas = [table[-1 - int(i * (1000 / steps))] for i in range(steps)]
    elif name == "sgm_uniform":
        sigmas = [shifted(level, shift) for level in np.linspace(1, table[0], steps + 1)[:-1]]
    else:
        alpha, beta = {"beta": (0.6, 0.6), "beta57": (0.5, 0.7)}[name]
        quantiles = scipy.stats.beta.ppf(1 - np.arange(steps) / steps, alpha, beta)
        # The first rounding keeps a tie a tie, whatever the last bit of the quantile is.
        indices = np.rint(np.round(quantiles * 999, 9)).astype(int)
        sigmas = [table[index] for index in dict.fromkeys(indices)]
    return [*sigmas, 0.0]


def philox(seed: int, purpose: int, shape: torch.Size) -> torch.Tensor:
    """The engine's own noise for image 0, which its stochastic samplers add at each step."""
    low, word = np.uint64(0xFFFFFFFF), np.uint64(32)
    blocks = np.arange(shape.numel() // 4, dtype=np.uint64)
    a, b, c, d = blocks, 0 * blocks, 0 * blocks, np.full_like(blocks, purpose)
    for turn in range(10):
        first = np.uint64((seed + turn * 0x9E3779B9) % 2**32)
        second = np.uint64(((seed >> 32) + turn * 0xBB67AE85) % 2**32)
        left, right = a * np.uint64(0xD2511F53), c * np.uint64(0xCD9E8D57)
        a, b, c, d = (
            (right >> word) ^ b ^ first,
            right & low,
            (left >> word) ^ d ^ second,
            left & low,
        )
    radius = np.sqrt(-2 * np.log((np.stack([a, c], 1) + 0.5) / 2**32))
    angle = math.tau * (np.stack([b, d], 1) + 0.5) / 2**32
    return torch.tensor(np.stack([radius * np.cos(angle), radius * np.sin(angle)], 2)).view(shape)


def half_log_snr(sigma: float) -> float:
    return math.log((1 - sigma) / sigma)


class Solver(FlowMatchEulerDiscreteScheduler):  # type: ignore[misc]
    """Runs one sampler over given sigmas, whatever the pipeline asks for."""

    def prepare(
        self,
        sampler: str,
        levels: list[float],
        shift: float,
        noise: Callable[[int, torch.Size], torch.Tensor],
    ) -> "Solver":
        self.sampler, self.levels, self.noise = sampler, list(levels), noise
        if sampler == "dpmpp_2m_sde" and levels[0] >= 1:
            self.levels[0] = shifted(1 - 1e-4, shift)
        self.previous: torch.Tensor | None = None
        self.done = 0
        return self

    def set_timesteps(self, *_: Any, sigmas: Any = None, **__: Any) -> None:
        self.sigmas = torch.tensor(self.levels, dtype=torch.float32)
        self.timesteps = 1000 * self.sigmas[:-1]

    def step(self, velocity: torch.Tensor, _: Any, x: torch.Tensor, **__: Any) -> tuple[Any]:
        i, x = self.done, x.double()
        denoised = x - self.levels[i] * velocity.double()
        x = denoised if self.levels[i + 1] == 0 else self.update(x, denoised, i)
        self.previous, self.done = denoised, i + 1
        return (x.float(),)

    def update(self, x: torch.Tensor, denoised: torch.Tensor, i: int) -> torch.Tensor:
        before, sigma, after = self.levels[i - 1], self.levels[i], self.levels[i + 1]
        if self.sampler == "lcm":
            return after * self.noise(i, x.shape) + (1 - after) * denoised
        if self.sampler == "euler_ancestral":
            down = after * after / sigma
            alpha = (1 - after) / (1 - down)
            x = down / sigma * x + (1 - down / sigma) * denoised
            return alpha * x + math.sqrt(after**2 - (down * alpha) ** 2) * self.noise(i, x.shape)
        if self.sampler == "dpmpp_2m_sde":
            h = half_log_snr(after) - half_log_snr(sigma)
            fresh = -math.expm1(-2 * h)
            x = after / sigma * math.exp(-h) * x + (1 - after) * fresh * denoised
            if self.previous is not None:
                r = (half_log_snr(sigma) - half_log_snr(before)) / h
                x = x + 0.5 * (1 - after) * fresh / r * (denoised - self.previous)
            return x + after * math.sqrt(fresh) * self.noise(i, x.shape)
        if self.sampler == "euler" or self.previous is None:
            return x + (x - denoised) / sigma * (after - sigma)
        h = math.log(sigma / after)
        r = math.log(before / sigma) / h
        if self.sampler == "dpmpp_2m":
            mixed = (1 + 1 / (2 * r)) * denoised - 1 / (2 * r) * self.previous
            return after / sigma * x - math.expm1(-h) * mixed
        assert self.sampler == "res_multistep"
        phi1 = math.expm1(-h) / -h
        phi2 = (phi1 - 1) / -h
        return math.exp(-h) * x + h * ((phi1 + phi2 / r) * denoised - phi2 / r * self.previous)
