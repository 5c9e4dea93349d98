"""Runs rustdoc on the libraries of the ordinary build. `cargo doc` and `cargo rustdoc` would check every dependency once more."""

import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
ENGINE_LAYERS = sorted(f"thalweg-engine-{manifest.parent.name}" for manifest in ROOT.glob("engine/*/Cargo.toml"))
# Rustdoc's JSON output and cargo's build plan are unstable. Nothing is compiled with this.
UNSTABLE = {"RUSTC_BOOTSTRAP": "1"}


@dataclass
class Library:
    name: str
    source: Path
    options: Sequence[str] = ()
    # What cargo and the build script define for `env!`.
    variables: Sequence[tuple[str, str]] = ()

    def rustdoc(self, *options: str, is_unstable: bool = False) -> None:
        command = ["rustdoc", str(self.source), "--crate-type=lib", f"--crate-name={self.name}", "--edition=2024"]
        environment = os.environ | dict(self.variables) | (UNSTABLE if is_unstable else {})
        subprocess.run([*command, *self.options, *options], cwd=ROOT, env=environment, check=True)


def cargo(*words: str, environment: dict[str, str] | None = None) -> list[dict[str, Any]]:
    done = subprocess.run(["cargo", *words], cwd=ROOT, env=os.environ | (environment or {}), check=True, stdout=subprocess.PIPE)
    return [json.loads(line) for line in done.stdout.splitlines()]


def libraries(packages: Sequence[str]) -> Iterator[Library]:
    """Builds the packages' libraries if they are not current."""
    build = ["build", "--locked", "--profile", "checked", "--lib", *(f"--package={package}" for package in packages)]
    messages = cargo(*build, "--message-format=json-render-diagnostics")
    # A crate that build scripts use too is compiled twice, and its profile tells which is which.
    artifacts = {(it["package_id"], it["target"]["name"], it["profile"]["debug_assertions"]): it
                 for it in messages if it["reason"] == "compiler-artifact"}
    # Each crate has a directory of its own.
    search_path = {f"-Ldependency={Path(file).parent}" for it in messages for file in it.get("filenames", ())}
    scripts = {it["package_id"]: it for it in messages if it["reason"] == "build-script-executed"}
    units = cargo(*build, "--unit-graph", "-Zunstable-options", environment=UNSTABLE)[0]["units"]

    def artifact(unit: dict[str, Any]) -> dict[str, Any]:
        return artifacts[unit["pkg_id"], unit["target"]["name"], unit["profile"]["debug_assertions"]]

    for package in packages:
        name = package.replace("-", "_")
        unit = next(unit for unit in units if unit["target"]["name"] == name)
        options = {f'--cfg=feature="{feature}"' for feature in unit["features"]}
        options |= search_path
        for dependency in unit["dependencies"]:
            if units[dependency["index"]]["mode"] != "run-custom-build":
                files = map(Path, artifact(units[dependency["index"]])["filenames"])
                file = min(files, key=lambda file: (file.suffix != ".rmeta", file.suffix != ".rlib"))
                options.add(f"--extern={dependency['extern_crate_name']}={file}")
        variables = [("CARGO_PKG_NAME", package), ("CARGO_PKG_VERSION", unit["pkg_id"].rpartition("#")[2].rpartition("@")[2]),
                     ("CARGO_MANIFEST_DIR", str(Path(artifact(unit)["manifest_path"]).parent))]
        if script := scripts.get(unit["pkg_id"]):
            variables += [*script["env"], ("OUT_DIR", script["out_dir"])]
            options |= {f"--cfg={cfg}" for cfg in script["cfgs"]}
        yield Library(name, Path(unit["target"]["src_path"]), sorted(options), variables)
