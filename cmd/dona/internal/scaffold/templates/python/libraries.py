"""Selects the libraries of a virtual environment that a plugin requires. Do not edit."""

import importlib.metadata
import importlib.util
import marshal
import os
import re
import subprocess
import sys
import warnings
from pathlib import Path
from typing import Optional

PYTHON = f"python{sys.version_info.major}.{sys.version_info.minor}"
DEVELOPMENT_EXTRA = re.compile(r"""extra\s*==\s*['"](all|dev|doc|lint|test|typ)""")
MISSING_MODULE = re.compile(r"^ModuleNotFoundError: No module named '([\w.]+)'", re.MULTILINE)


def environment() -> Optional[Path]:
    """Returns the project's virtual environment, or else the active one."""
    found = [config.parent for config in sorted(Path.cwd().glob("*/pyvenv.cfg"))]
    if active := os.environ.get("VIRTUAL_ENV"):
        found.append(Path(active))
    if sys.prefix != sys.base_prefix:  # any other one was selected for the hosts
        found = [path for path in found if path.resolve() == Path(sys.prefix).resolve()]
    usable = [path for path in found if site_packages(path).is_dir()]
    if found and not usable:
        print(f"warning: {found[0]} is not for {PYTHON}; run: make PYTHON={found[0]}/bin/python")
    return usable[0] if usable else None


def site_packages(venv: Path) -> Path:
    return venv / "lib" / PYTHON / "site-packages"


def module_name(entry: str) -> str:
    return entry.partition(".")[0]


def normalized(requirement: str) -> str:
    name = re.split(r"[^\w.-]", requirement)[0]
    return re.sub(r"[-_.]+", "-", name).lower()


def required(directory: Path, imports: set[str]) -> dict[str, Path]:
    """Returns the files of the imported modules and of their installed requirements, by name."""
    distributions = importlib.metadata.distributions(path=[str(directory)])
    installed = {normalized(each.metadata["Name"] or ""): each for each in distributions}
    entries = {
        name: {file.parts[0] for file in each.files or []} - {"..", "__pycache__"}
        for name, each in installed.items()
    }
    selected = [name for name in installed if imports & set(map(module_name, entries[name]))]
    for name in selected:
        for requirement in installed[name].requires or []:
            other = normalized(requirement)
            is_new = other in installed and other not in selected
            if is_new and not DEVELOPMENT_EXTRA.search(requirement):
                selected.append(other)

    wanted = {entry for name in selected for entry in entries[name]}
    files = {}
    for entry in directory.iterdir():
        if entry.name in wanted or module_name(entry.name) in imports:
            for path in [entry, *entry.rglob("*")]:
                if path.is_file() and "__pycache__" not in path.parts:
                    files[path.relative_to(directory).as_posix()] = path
    return files


def compiled(files: dict[str, bytes]) -> dict[str, bytes]:
    """Returns the modules' bytecode, which Python would otherwise compile at every start."""
    header = importlib.util.MAGIC_NUMBER + b"\x01" + bytes(11)  # valid without a timestamp
    caches = {}
    for name, source in files.items():
        if not name.endswith(".py") or "/tests/" in name:
            continue
        try:
            with warnings.catch_warnings(record=True):
                code = compile(source, name, "exec", dont_inherit=True)
        except (SyntaxError, ValueError):
            continue  # a template, or a module for another Python
        caches[importlib.util.cache_from_source(name)] = header + marshal.dumps(code)
    return caches


def of_system(imports: set[str]) -> list[str]:
    """Returns the imported modules that are installed beside the standard library."""
    specs = {name: importlib.util.find_spec(name) for name in imports - {"__main__"}}
    return sorted(name for name, spec in specs.items() if spec and "-packages/" in str(spec.origin))


def find_missing(error: str) -> str:
    """Returns advice if a start failed because of a missing module."""
    missing = MISSING_MODULE.search(error)
    if missing is None:
        return ""
    module = missing[1]
    advice = (
        f"\ninstall the library of {module} in .venv, or select a Python that has it: "
        "make PYTHON=/path/to/bin/python"
    )
    conda = os.environ.get("CONDA_PREFIX", "")
    python = os.path.join(conda, "bin", "python")
    if not conda or not os.access(python, os.X_OK):
        return advice
    trial = subprocess.run([python, "-BEsc", f"import dodona, {module}"], capture_output=True)
    if trial.returncode != 0:
        packages = f"grpcio, protobuf, cryptography and {module}"
        return f"{advice}\nto use the conda environment {conda}, install {packages} in it"
    return f"\nthe active conda environment has {module}; to use it, run: make PYTHON={python}"
