"""Puts a file that cargo has already built into a wheel for Linux.

    wrap.py program PROGRAM OUT_DIR    writes enroute-pubsub-cli, which installs the `enroute` program
    wrap.py library LIBRARY OUT_DIR    writes enroute-pubsub for tests; maturin builds the one to release

It needs `readelf` from binutils, and prints the wheel's path.
"""

import base64
import hashlib
import re
import stat
import subprocess
import sys
import zipfile
from pathlib import Path

CRATE = Path(__file__).resolve().parents[1]
ROOT = CRATE.parents[1]


def platform_tag(binary: Path) -> str:
    """Derives the tag of PEP 600 from the binary and not from this machine, because it may be cross-compiled."""
    command = ["readelf", "--file-header", "--dynamic", "--version-info", "--wide", str(binary)]
    elf = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    machine = re.findall(r"X86-64|AArch64|\bARM\b", elf)
    glibc = [int(minor) for minor in re.findall(r"GLIBC_2\.(\d+)", elf)]
    is_static = "(NEEDED)" not in elf
    if not machine or not (glibc or is_static):
        sys.exit(f"error: {binary} is not for x86-64 or Arm, or is neither static nor linked to glibc")
    architecture = {"X86-64": "x86_64", "AArch64": "aarch64", "ARM": "armv7l"}[machine[0]]
    if is_static:
        return f"manylinux_2_17_{architecture}.musllinux_1_1_{architecture}"
    return f"manylinux_2_{max(glibc)}_{architecture}"


def workspace_version() -> str:
    versions: list[str] = re.findall(r'^version = "(.+)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    return versions[0]


def write_wheel(directory: Path, stem: str, tag: str, summary: str, files: dict[str, Path]) -> Path:
    name, version = stem.split("-")
    info = f"{stem}.dist-info"
    licenses = sorted(ROOT.glob("LICENSE-*"))
    contents = {path: source.read_bytes() for path, source in files.items()}
    contents |= {f"{info}/licenses/{source.name}": source.read_bytes() for source in licenses}
    contents[f"{info}/METADATA"] = (
        f"Metadata-Version: 2.4\nName: {name.replace('_', '-')}\nVersion: {version}\nSummary: {summary}\n"
        "License-Expression: Apache-2.0 OR MIT\n" + "".join(f"License-File: {source.name}\n" for source in licenses)
    ).encode()
    interpreter, platforms = tag.rsplit("-", 1)
    tags = "".join(f"Tag: {interpreter}-{platform}\n" for platform in platforms.split("."))
    contents[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: wrap.py\nRoot-Is-Purelib: false\n{tags}".encode()
    record = [f"{path},sha256={digest(data)},{len(data)}\n" for path, data in contents.items()]
    contents[f"{info}/RECORD"] = "".join([*record, f"{info}/RECORD,,\n"]).encode()

    directory.mkdir(parents=True, exist_ok=True)
    wheel = directory / f"{stem}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, data in contents.items():
            # The entries have a fixed date, so the same files give the same wheel.
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | (0o755 if ".data/scripts/" in path else 0o644)) << 16
            # Compressing a build with debug information would take longer than the tests that use it.
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED if len(data) < 64 << 20 else zipfile.ZIP_STORED)
    return wheel


def digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")


def main() -> None:
    if len(sys.argv) != 4 or sys.argv[1] not in ("program", "library"):
        sys.exit(__doc__)
    binary, directory = Path(sys.argv[2]), Path(sys.argv[3])
    platform, version = platform_tag(binary), workspace_version()
    if sys.argv[1] == "program":
        stem, tag = f"enroute_pubsub_cli-{version}", f"py3-none-{platform}"
        summary = "The enroute program: a content-based publish/subscribe broker and its command-line client"
        files = {f"{stem}.data/scripts/enroute": binary}
    else:
        stem, tag = f"enroute_pubsub-{version}", f"cp310-abi3-{platform}"
        summary = "A test build of the Python package of Enroute"
        sources = sorted((CRATE / "enroute_pubsub").glob("*"))
        files = {f"enroute_pubsub/{path.name}": path for path in sources if path.suffix in (".py", ".pyi", ".typed")}
        files["enroute_pubsub/_native.abi3.so"] = binary
    print(write_wheel(directory, stem, tag, summary, files))


if __name__ == "__main__":
    main()
