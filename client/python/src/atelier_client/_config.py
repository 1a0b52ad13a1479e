"""Reads and checks the URLs, the API key and the CA."""

import os
import re
import ssl
from collections.abc import Iterable

import httpx

from ._errors import ConfigurationError

CA = str | os.PathLike[str] | ssl.SSLContext

_DEFAULT_URL = "http://127.0.0.1:7860"
_API_KEY = re.compile(r"\batk_[\w-]+", re.ASCII)


def base_urls(urls: str | Iterable[str] | None) -> list[str]:
    if urls is None:
        urls = os.environ.get("ATELIER_URL") or _DEFAULT_URL
    if isinstance(urls, str):
        urls = urls.replace(",", " ").split()
    checked = [_base_url(url.strip()) for url in urls]
    if not checked:
        raise ConfigurationError(f"no URL was given; pass at least one, such as {_DEFAULT_URL}")
    return list(dict.fromkeys(checked))


def _base_url(text: str) -> str:
    if re.search("[@?]", text) or _API_KEY.search(text):
        raise ConfigurationError("a URL must have no credentials or query; pass the key as api_key")
    try:
        # The web UI's address has a fragment.
        url = httpx.URL(text.partition("#")[0])
    except httpx.InvalidURL as error:
        raise ConfigurationError(f"invalid URL {text!r}: {error}") from None
    if url.scheme not in ("http", "https") or not url.host or not 0 <= (url.port or 0) < 2**16:
        raise ConfigurationError(f"invalid URL {text!r}; use http://HOST:7860 or https://HOST:7860")
    return str(url).rstrip("/").removesuffix("/api/v1")


def authorization(key: str | None) -> httpx.Headers:
    """Returns the key's header, which httpx masks in its repr."""
    if key is None:
        key = os.environ.get("ATELIER_API_KEY")
    if not key:
        return httpx.Headers()
    if key != key.strip():
        raise ConfigurationError("the API key has a newline or space around it; use .strip()")
    if not _API_KEY.fullmatch(key):
        raise ConfigurationError(
            "the API key is malformed; pass the atk_... text that `atelier key create` printed"
        )
    return httpx.Headers({"Authorization": f"Bearer {key}"})


def tls_context(ca: CA | None) -> ssl.SSLContext:
    ca = ca or os.environ.get("ATELIER_CA")
    if not ca:
        return httpx.create_ssl_context()
    if isinstance(ca, ssl.SSLContext):
        return ca
    try:
        return ssl.create_default_context(cafile=os.path.expanduser(ca))
    except OSError as error:
        message = f"cannot load the CA {ca} ({error}); pass the path of the cluster's ca.pem"
        raise ConfigurationError(redact(message)) from None


def redact(text: str) -> str:
    return _API_KEY.sub("atk_...", text)
