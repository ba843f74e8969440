"""Programs and libraries that the suites download or build, and keep in target/tools."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from filelock import FileLock

REPOSITORY = Path(__file__).resolve().parents[4]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")).resolve()
TOOLS = TARGET / "tools"
# Halves the time that Go compiles. A program whose CPU time is measured must be optimised.
UNOPTIMISED_GO = "-gcflags=all=-N -l -dwarf=false"
OPTIMISED_GO = "-gcflags=all=-dwarf=false"


def quote(*words: object) -> str:
    return shlex.join(map(str, words))


def launch(*command: object, **variables: object) -> None:
    """Runs a command in the repository, with the caller's output and environment."""
    print(quote(*command), flush=True)
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    subprocess.run(list(map(str, command)), cwd=REPOSITORY, env=environment, check=True)


def cargo(subcommand: str, *arguments: object, **variables: object) -> None:
    launch("bash", ".ci/tools")
    launch(".ci/cargo", subcommand, "--locked", *arguments, **variables)


@dataclass(frozen=True)
class Tool:
    """A file or directory that a Bash script creates at "$path". Name it in the `needs` marker of its suite.

    The script runs again when it changes, or one of its `inputs`. `needs` are the programs that it calls.
    """

    name: str
    script: str
    needs: Sequence[str] = ()
    inputs: Sequence[Path] = ()

    @property
    def path(self) -> Path:
        return TOOLS / self.name

    def install(self) -> None:
        recipe = "\n".join([self.script, *(path.read_text() for path in self.inputs)]).replace(str(REPOSITORY), "")
        installed = Path(f"{self.path}.recipe")
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with FileLock(f"{self.path}.lock"):
            if self.path.exists() and installed.exists() and installed.read_text() == recipe:
                return
            print(f"installing {self.name}", flush=True)
            installed.unlink(missing_ok=True)
            shutil.rmtree(self.path) if self.path.is_dir() else self.path.unlink(missing_ok=True)
            script = f"path={quote(self.path)}\n{self.script}"
            subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=REPOSITORY, check=True)
            installed.write_text(recipe)

    @classmethod
    def conda(cls, name: str, *packages: str) -> Self:
        """A directory with bin."""
        create = 'micromamba create --quiet --yes --prefix "$path" --channel conda-forge'
        return cls(name, f"{create} {quote(*packages)}", ["micromamba"])

    @classmethod
    def venv(cls, name: str, *requirements: str | Path) -> Self:
        """A directory with bin/python. A path is a requirements file."""
        files = [one for one in requirements if isinstance(one, Path)]
        arguments = quote(*(f"--requirement={one}" if one in files else one for one in requirements))
        install = '"$path/bin/pip" install --quiet --disable-pip-version-check --no-compile'
        return cls(name, f'{quote(sys._base_executable)} -m venv "$path"\n{install} {arguments}', (), files)

    @classmethod
    def npm(cls, name: str, *packages: str | Path) -> Self:
        """A directory with node_modules. A path is a package.json."""
        files = [one for one in packages if isinstance(one, Path)]
        copy = f'cp {quote(*files)} "$path/package.json"' if files else ""
        install = 'npm install --prefix "$path" --silent --no-audit --no-fund --no-package-lock'
        named = quote(*(one for one in packages if one not in files))
        return cls(name, f'mkdir "$path"\n{copy}\n{install} {named}', ["npm"], files)

    @classmethod
    def maven(cls, name: str, source: str | Path) -> Self:
        """A directory with one artifact, or with the dependencies of a pom.xml."""
        files = [source] if isinstance(source, Path) else []
        goal = ["-f", source, "dependency:copy-dependencies"] if files else ["dependency:copy", f"-Dartifact={source}"]
        return cls(name, f'mvn -q {quote(*goal)} -DoutputDirectory="$path"', ["java", "mvn"], files)

    @classmethod
    def go(cls, name: str, module: str | Path, package: str = ".", *flags: str) -> Self:
        """A program from MODULE@VERSION or from a directory. It is unoptimised, unless `flags` has OPTIMISED_GO."""
        if isinstance(module, Path):
            files, find = sorted([*module.rglob("*.go"), *module.glob("go.mod")]), f"source={quote(module)}"
        else:
            # `go install` refuses modules with replace or exclude directives, so this builds in their directory.
            files, find = [], f"go mod download {module}\nsource=$(go list -m -f '{{{{.Dir}}}}' {module})"
        options = quote("-mod=readonly", "-buildvcs=false", UNOPTIMISED_GO, *flags)
        build = f'CGO_ENABLED=0 GOWORK=off go build -C "$source" {options} -o "$path" {package}'
        return cls(name, f"{find}\n{build}", ["go"], files)
