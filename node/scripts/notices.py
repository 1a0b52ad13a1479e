"""Writes the third-party notices and the SBOM of atelier and atelierd. Called by `package`."""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
UI = ROOT / "node/ui"
# How the SBOM's reference to a crate of the workspace starts.
OWN_CRATE = "path+"
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# Source files with such names, and the GPL where a crate offers it as an alternative.
IGNORED_FILE = re.compile(r"\.(rs|js|ts|py)$|GPL")

INTRODUCTION = """\
Third-party notices for Atelier

The programs atelier and atelierd contain the components below. Part 1 lists them, each with the
licence under which it is used. Part 2 has the licence and notice files that they come with,
including those of the C code in them. Part 3 has the standard text of the crates' licences.

The source code of each component, including those under the Mozilla Public License 2.0, is
available at no charge from the address in part 1. Atelier uses it unmodified.

The programs also contain Rust's standard library, under the Apache License 2.0. Its source code
is at https://github.com/rust-lang/rust."""


@dataclass
class Component:
    """A crate or an npm package."""

    name: str
    licences: list[str]
    authors: list[str]
    source: str
    directory: Path


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    return subprocess.check_output(command, cwd=cwd, encoding="utf-8")


def crate_licences(work: Path) -> Any:
    """Returns the licences that cargo-about chooses for the crates, with their texts."""
    policy = (ROOT / ".cargo/deny.toml").read_text(encoding="utf-8")
    (allowed,) = re.findall(r"^allow = (\[.*?\])", policy, re.MULTILINE | re.DOTALL)
    config = work / "about.toml"
    # Its search for licence files is off: it takes minutes, and leaves out NOTICE files, the
    # licences of bundled C code and texts that it does not recognise. `shipped_files` has them all.
    config.write_text(f"accepted = {allowed}\nmax-depth = 0\nprivate.ignore = true\n")

    host = run("rustc", "--print", "host-tuple").strip()
    options = ["--locked", "--fail", "--workspace", "--all-features", "--format", "json"]
    output = run("cargo-about", "generate", *options, "--target", host, "--config", config)
    return json.loads(output)["licenses"]


def program_sboms(work: Path, features: str) -> list[Any]:
    """Returns cargo-cyclonedx's SBOM of each program."""
    # It writes its files beside the manifests, so it gets a copy of the workspace.
    for name in ["Cargo.toml", "Cargo.lock"]:
        shutil.copy(ROOT / name, work)
    for name in [".cargo", "client", "node", "proto", "simulation"]:
        shutil.copytree(ROOT / name, work / name, ignore=shutil.ignore_patterns("ui", "target"))

    options = ["--format=json", "--spec-version=1.5", "--describe=binaries", "--no-build-deps"]
    run("cargo-cyclonedx", "cyclonedx", *options, f"--features={features}", cwd=work)

    paths = [work / "node/atelierd_bin.cdx.json", work / "client/atelier_bin.cdx.json"]
    texts = [path.read_text(encoding="utf-8") for path in paths]
    return [json.loads(text.replace(f"{OWN_CRATE}{work.as_uri()}/", OWN_CRATE)) for text in texts]


def built_crates(features: str) -> set[str]:
    """Returns the name and version of each crate that a build of the workspace can link."""
    options = ["--locked", "--workspace", "--edges", "normal", "--prefix", "none"]
    tree = run("cargo", "tree", *options, f"--features={features}")
    return {" ".join(match) for match in re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE)}


def prune(sbom: Any, built: set[str]) -> None:
    """Removes optional dependencies that no feature enables, which cargo-cyclonedx lists too."""
    kept = [entry for entry in sbom["components"] if "{name} {version}".format(**entry) in built]
    refs = {entry["bom-ref"] for entry in kept}
    edges = {entry["ref"]: refs & set(entry.get("dependsOn", [])) for entry in sbom["dependencies"]}

    reached = [sbom["metadata"]["component"]["bom-ref"]]
    for ref in reached:
        reached += edges[ref].difference(reached)

    sbom["components"] = [entry for entry in kept if entry["bom-ref"] in reached]
    sbom["dependencies"] = [{"ref": ref, "dependsOn": edges[ref]} for ref in reached]


def ui_sbom() -> Any:
    """Returns npm's SBOM of the web UI."""
    options = ["--sbom-format", "cyclonedx", "--omit", "dev", "--package-lock-only"]
    sbom = json.loads(run("npm", "sbom", *options, cwd=UI))
    # npm names it after its directory.
    sbom["metadata"]["component"]["name"] = "atelier-ui"
    return sbom


def crates(licences: Any) -> dict[str, Component]:
    """Returns the crates by their reference in the SBOM."""
    found: dict[str, Component] = {}
    for licence in licences:
        for crate in (user["crate"] for user in licence["used_by"]):
            name, version = crate["name"], crate["version"]
            source = f"https://crates.io/api/v1/crates/{name}/{version}/download"
            directory = Path(crate["manifest_path"]).parent
            component = Component(f"{name} {version}", [], crate["authors"], source, directory)
            found.setdefault(crate["id"], component).licences.append(licence["id"])
    return found


def npm_package(entry: Any) -> Component:
    name, version = entry["name"], entry["version"]
    directory = UI / "node_modules" / name
    manifest = json.loads((directory / "package.json").read_bytes())
    if manifest["version"] != version:
        raise SystemExit(f"{directory} has version {manifest['version']}, expected {version}")
    source = f"https://www.npmjs.com/package/{name}/v/{version}"
    return Component(f"{name} {version}", [manifest["license"]], [], source, directory)


def merge(sboms: list[Any]) -> Any:
    """Returns one SBOM of Atelier, whose parts are the subjects of `sboms`."""
    parts = [sbom["metadata"]["component"] for sbom in sboms]
    components = {entry["bom-ref"]: entry for sbom in sboms for entry in sbom["components"]}
    components.update({part["bom-ref"]: part for part in parts})

    edges = defaultdict(set, atelier={part["bom-ref"] for part in parts})
    for entry in (entry for sbom in sboms for entry in sbom["dependencies"]):
        edges[entry["ref"]].update(entry.get("dependsOn", []))

    tools = {tool["name"]: tool for sbom in sboms for tool in sbom["metadata"]["tools"]}
    product = {key: parts[0][key] for key in ["type", "version", "licenses"]}
    product.update({"bom-ref": "atelier", "name": "atelier"})
    return {
        **sboms[0],
        "metadata": {**sboms[0]["metadata"], "tools": list(tools.values()), "component": product},
        "components": [components[ref] for ref in sorted(components)],
        "dependencies": [{"ref": ref, "dependsOn": sorted(edges[ref])} for ref in sorted(edges)],
    }


def shipped_files(directory: Path) -> list[Path]:
    """Returns the licence and notice files of a component, at any depth."""
    paths = [path for path in directory.rglob("*") if LICENCE_FILE.match(path.name)]
    # Some projects keep them in a directory LICENSES.
    paths += [file for path in paths if path.is_dir() for file in path.iterdir()]
    return sorted({path for path in paths if path.is_file() and not IGNORED_FILE.search(path.name)})


def notices(components: list[Component], licences: Any) -> str:
    sections = [INTRODUCTION, heading("Part 1: components", "=")]
    texts: dict[str, str] = {}
    users = defaultdict(list)
    for component in sorted(components, key=lambda component: component.name):
        lines = [f"{component.name}: {' AND '.join(component.licences)}", component.source]
        files = shipped_files(component.directory)
        if not files:
            lines.append(f"Copyright: {', '.join(component.authors) or 'its authors'}")
        sections.append("\n    ".join(lines))

        for path in files:
            text = path.read_text(encoding="utf-8", errors="replace").strip("\n")
            # Copies that differ only in layout are printed once.
            key = "".join(text.split())
            texts.setdefault(key, text)
            users[key].append(f"{component.name}: {path.relative_to(component.directory)}")

    sections.append(heading("Part 2: licence and notice files", "="))
    for key, text in texts.items():
        sections += [heading("\n".join(users[key]), "-"), text]

    sections.append(heading("Part 3: standard licence texts", "="))
    used = {licence for component in components for licence in component.licences}
    for licence in licences:
        if licence["id"] in used:
            sections += [heading(licence["id"], "-"), licence["text"].strip("\n")]
    return "\n\n".join(sections) + "\n"


def heading(title: str, rule: str) -> str:
    return f"{rule * 80}\n{title}\n{rule * 80}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--features", default="", help="the cargo features of the programs")
    arguments = parser.parse_args()

    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary).resolve()
        licences = crate_licences(work)
        sboms = program_sboms(work, arguments.features)

    built = built_crates(arguments.features)
    for sbom in sboms:
        prune(sbom, built)

    known = crates(licences)
    refs = {entry["bom-ref"] for sbom in sboms for entry in sbom["components"]}
    components = [known[ref] for ref in refs if not ref.startswith(OWN_CRATE)]
    if (UI / "dist/index.html").exists():
        sboms.append(ui_sbom())
        components += map(npm_package, sboms[-1]["components"])

    files = {
        "THIRD-PARTY-NOTICES.txt": notices(components, licences),
        "sbom.cdx.json": json.dumps(merge(sboms), indent=2) + "\n",
    }
    arguments.directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (arguments.directory / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
