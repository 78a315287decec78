"""conda.py DIR SPEC: installs a package of conda-forge in DIR, on machines that have no micromamba.

As with micromamba, CONDA_CHANNEL_ALIAS names a mirror.
"""

import asyncio
import os
import sys
from pathlib import Path

from rattler import Channel, ChannelConfig, VirtualPackage, install, solve


async def main(prefix: Path, spec: str) -> None:
    mirror = os.environ.get("CONDA_CHANNEL_ALIAS")
    channel = Channel("conda-forge", ChannelConfig(mirror.rstrip("/") + "/") if mirror else None)
    records = await solve([channel], [spec], virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=prefix, show_progress=False)


asyncio.run(main(Path(sys.argv[1]), sys.argv[2]))
