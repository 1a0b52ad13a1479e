"""The GPUs that plans are checked for, in the JSON form of cuDNN's device properties."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Gpu:
    name: str
    capability: int
    """The compute capability times 100."""
    multiprocessors: int
    l2_cache_mib: int
    memory_gib: int
    blocks_per_multiprocessor: int = 24
    threads_per_multiprocessor: int = 1536
    shared_memory_kib: int = 99

    def properties(self) -> dict[str, object]:
        return {
            **COMMON_PROPERTIES,
            "deviceName": self.name,
            "deviceVer": self.capability,
            "l2CacheSize": self.l2_cache_mib << 20,
            "maxCtasPerSM": self.blocks_per_multiprocessor,
            "maxSharedMemoryPerBlockOptin": self.shared_memory_kib << 10,
            "maxThreadsPerSM": self.threads_per_multiprocessor,
            "multiProcessorCount": self.multiprocessors,
            "totalGlobalMem": self.memory_gib << 30,
        }


GPUS = [
    Gpu("A10G", 860, 80, l2_cache_mib=6, memory_gib=22, blocks_per_multiprocessor=16),
    Gpu("L4", 890, 58, l2_cache_mib=48, memory_gib=22),
    Gpu("4090", 890, 128, l2_cache_mib=72, memory_gib=24),
    Gpu(
        "H100",
        900,
        132,
        l2_cache_mib=50,
        memory_gib=80,
        blocks_per_multiprocessor=32,
        threads_per_multiprocessor=2048,
        shared_memory_kib=227,
    ),
    Gpu("5090", 1200, 170, l2_cache_mib=96, memory_gib=32),
]

COMMON_PROPERTIES = {
    "cudaDeviceId": 0,
    # As in stub_driver.c.
    "driverVer": 13000,
    "isTccDriver": 0,
    "maxBlockSize": [1024, 1024, 64],
    "maxGridSize": [(1 << 31) - 1, 65535, 65535],
    "maxRegistersPerSM": 1 << 16,
    "maxSharedMemoryPerBlock": 48 << 10,
    "maxThreadsPerBlock": 1024,
    "oversizedSharedMemoryPerBlock": 0,
    "pciDeviceId": 0,
    "regsPerBlock": 1 << 16,
    "reservedSharedMemoryPerBlock": 1 << 10,
    "smCountOrigin": 0,
    "supportCoopLaunch": 1,
    "warpSize": 32,
    # Typical clock rates, not those of each model.
    "memClockRateKHz": 9_000_000,
    "smClockRateKHz": 1_900_000,
}
