"""Downloads Go modules from a module proxy. Unlike `go mod download`, this works whichever Go they ask for."""

import io
import os
import pathlib
import shutil
import urllib.error
import urllib.request
import zipfile

TIMEOUT_SECONDS = 300


class Unavailable(Exception):
    """The proxy does not serve a module. The message says which."""


def proxy() -> str:
    """Returns the first proxy of GOPROXY, or Go's default."""
    entries = os.environ.get("GOPROXY", "").replace("|", ",").split(",")
    return next((entry.rstrip("/") for entry in entries if "://" in entry), "https://proxy.golang.org")


def download(module: str, version: str, directory: pathlib.Path) -> None:
    """Unpacks a module as `directory`, unless that exists."""
    if directory.exists():
        return
    url = f"{proxy()}/{module}/@v/{version}.zip"
    try:
        with urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS) as response:
            archive = zipfile.ZipFile(io.BytesIO(response.read()))
    except (urllib.error.URLError, TimeoutError, zipfile.BadZipFile) as error:
        raise Unavailable(f"cannot download {module} {version} ({error}); check the release and GOPROXY") from None
    unfinished = directory.with_suffix(".unfinished")
    archive.extractall(unfinished)
    (unfinished / f"{module}@{version}").rename(directory)
    shutil.rmtree(unfinished)
