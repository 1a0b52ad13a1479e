"""Generates images with LangChain's unmodified DallEAPIWrapper, which reads `url` without asking for it."""

import struct
import sys
import urllib.request

from langchain_community.utilities.dalle_image_generator import DallEAPIWrapper

wrapper = DallEAPIWrapper(base_url=f"http://{sys.argv[1]}/v1", api_key="none", n=2, size="128x64")
urls = wrapper.run("a cat").split(wrapper.separator)
assert len(set(urls)) == 2, urls
for url in urls:
    with urllib.request.urlopen(url) as response:
        png = response.read()
    assert png.startswith(b"\x89PNG") and struct.unpack(">II", png[16:24]) == (128, 64), png[:24]
