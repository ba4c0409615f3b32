"""Packs the plugin, its data files and its libraries into one executable zip archive. Do not edit.

Usage: python3 -m dodona.build OUTPUT [INTERPRETER]
"""

import ast
import dataclasses
import importlib.util
import os
import re
import subprocess
import sys
import tempfile
import traceback
import zipfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Optional

import dodona.libraries as libraries
import dodona.unpack as unpack

LIBRARIES = ".libraries/"
NATIVE = re.compile(r"\.(so|dylib)(\.|$)")
DESCRIPTION = re.compile(r'^\{"name": .*"kind": "KIND_.*\n', re.MULTILINE)
PRIVATE_KEY = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY")
PROTOCOL_IMPORTS = {"grpc", "google", "cryptography"}
# More would exceed the size of a cluster plugin, or the time that a plugin has to start.
MAX_LIBRARY_BYTES = 200 << 20
MAX_LIBRARY_FILES = 8000


@dataclasses.dataclass
class Archive:
    interpreter: str
    files: dict[str, bytes] = dataclasses.field(default_factory=dict)
    executables: set[str] = dataclasses.field(default_factory=set)
    # The variables of unpack.py.
    settings: dict[str, object] = dataclasses.field(default_factory=dict)

    def add(self, name: str, path: Path) -> None:
        self.files[name] = path.read_bytes()
        if path.suffix != ".py" and path.stat().st_mode & 0o100:
            self.executables.add(name)

    def write(self, output: Path) -> None:
        main = Path(unpack.__file__).read_text().splitlines()
        for name, value in self.settings.items():
            setting = f"{name} = {value!a}"
            main = [setting if line.startswith(name + " =") else line for line in main]
        files = {**self.files, "__main__.py": "\n".join(main).encode()}
        # Python finds a package without __init__.py only if its directory has an entry.
        directories = {f"{parent}/" for name in files for parent in list(Path(name).parents)[:-1]}
        files.update(dict.fromkeys(directories, b""))

        output.parent.mkdir(parents=True, exist_ok=True)
        with output.open("wb") as file:
            file.write(b"#!" + os.fsencode(self.interpreter) + b"\n")
            # Without timestamps, the same sources produce the same digest. Without compression, a
            # host can recognize the file as a plugin by the handshake's cookie.
            with zipfile.ZipFile(file, "w") as archive:
                for name in sorted(files):
                    entry = zipfile.ZipInfo(name)
                    entry.external_attr = (0o700 if name in self.executables else 0o600) << 16
                    if name.startswith(LIBRARIES):
                        entry.compress_type = zipfile.ZIP_DEFLATED
                    archive.writestr(entry, files[name], compresslevel=1)
        output.chmod(0o755)


def project_files(directory: Path) -> Iterator[Path]:
    """Yields the files, except hidden ones and those of virtual environments."""
    for path in sorted(directory.iterdir()):
        is_generated = path.name == "__pycache__" or (path / "pyvenv.cfg").exists()
        if path.name.startswith(".") or is_generated:
            continue
        if path.is_dir():
            yield from project_files(path)
        elif path.is_file():
            yield path


def is_elsewhere(path: str) -> bool:
    """A string with a leading slash may be appended to the plugin's directory."""
    return "://" in path or (path.startswith("/") and not os.path.exists(path.split("/")[1]))


def never_paths(node: ast.AST) -> Sequence[Optional[ast.AST]]:
    """Returns the children of a node that are docstrings, keys or compared values."""
    if isinstance(node, ast.Expr):
        return [node.value]
    if isinstance(node, ast.Subscript):
        return [node.slice]
    if isinstance(node, ast.Dict):
        return node.keys
    if isinstance(node, ast.Compare):
        return [node.left, *node.comparators]
    if isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "get":
        return node.args[:1]
    return []


def scan(sources: dict[str, bytes]) -> tuple[set[str], set[str]]:
    """Returns the modules that main.py imports, also through the author's other modules, and the
    parts of their relative paths. Tests and other scripts do not count."""
    for name, source in sources.items():
        try:
            compile(source, name, "exec")
        except SyntaxError as error:
            sys.exit("".join(traceback.format_exception_only(type(error), error)).rstrip())
    imports: set[str] = set()
    words: set[str] = set()
    unread = {name: libraries.module_name(Path(name).parts[0]) for name in sources}
    used = {"main"}
    while names := [name for name, module in unread.items() if module in used - {"dodona"}]:
        for name in names:
            del unread[name]
            nodes = list(ast.walk(ast.parse(sources[name])))
            skipped = {child for node in nodes for child in never_paths(node)}
            for node in nodes:
                if isinstance(node, ast.Import):
                    imports.update(alias.name for alias in node.names)
                elif isinstance(node, ast.ImportFrom) and node.level == 0:
                    imports.add(node.module or "")
                elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                    if node not in skipped and not is_elsewhere(node.value):
                        words.update(node.value.split("/"))
        used = set(map(libraries.module_name, imports | words))  # a string can name a module
    return set(map(libraries.module_name, imports)), words


def ignored_by_git(paths: list[Path]) -> set[Path]:
    """Returns none outside a repository, or if it ignores the whole plugin."""
    names = b"\0".join(map(os.fsencode, [Path("main.py"), *paths]))
    try:
        command = ["git", "check-ignore", "-z", "--stdin"]
        listed = subprocess.run(command, input=names, capture_output=True).stdout
    except OSError:
        return set()
    ignored = {Path(os.fsdecode(name)) for name in listed.split(b"\0")}
    return set() if Path("main.py") in ignored else ignored


def without_private(paths: list[Path]) -> list[Path]:
    """Drops the files that belong to this machine, although the sources name them."""
    ignored = ignored_by_git(paths)
    kept = []
    for path in paths:
        if path in ignored:
            print(f"not included: {path}, which git ignores")
        elif not os.access(path, os.R_OK):
            print(f"not included: {path}, which is not readable")
        elif PRIVATE_KEY.search(path.read_bytes()):
            print(f"not included: {path}, which has a private key")
        else:
            kept.append(path)
    return kept


def add_libraries(archive: Archive, imports: set[str]) -> set[str]:
    """Adds those of a virtual environment, and returns the imported modules among them."""
    venv = libraries.environment()
    if venv is None:
        return set()
    if sys.prefix != sys.base_prefix:  # otherwise the system's Python has them
        imports = imports | PROTOCOL_IMPORTS
    paths = libraries.required(libraries.site_packages(venv), imports)
    if not paths:
        return set()
    size = sum(path.stat().st_size for path in paths.values())
    if size > MAX_LIBRARY_BYTES or len(paths) > MAX_LIBRARY_FILES:
        print(f"warning: the libraries are too large to include, so every host requires {venv}")
        archive.interpreter = str(venv / "bin" / "python")
        return set()
    for name, path in paths.items():
        archive.add(LIBRARIES + name, path)
    added = {name: text for name, text in archive.files.items() if name.startswith(LIBRARIES)}
    archive.files.update(libraries.compiled(added))
    archive.settings["UNPACK"] = True
    if sys.prefix != sys.base_prefix:
        archive.interpreter = os.path.join(sys.base_prefix, "bin", libraries.PYTHON)
        archive.settings["SITE_PACKAGES"] = str(libraries.site_packages(venv))
    modules = imports & {libraries.module_name(Path(name).parts[0]) for name in paths}
    print(f"libraries from {venv}: {', '.join(sorted(modules))}")
    if any(NATIVE.search(name) for name in paths):
        archive.settings["NATIVE_PLATFORM"] = unpack.platform()
        print(f"native code: the hosts require {unpack.platform()}")
    return modules


def describe(output: Path) -> str:
    """Starts the built file as a host does, and returns its description if it has one."""
    with tempfile.TemporaryDirectory() as home:
        env = {"PATH": os.environ.get("PATH", ""), "HOME": home, "TMPDIR": home, "LANG": "C.UTF-8"}
        try:
            command = [str(output.resolve()), "--describe"]
            result = subprocess.run(command, cwd=home, env=env, capture_output=True, timeout=60)
        except (OSError, subprocess.TimeoutExpired) as error:
            problem = str(error)
        else:
            if result.returncode == 0:
                # A library may print too, and something else each time.
                found = DESCRIPTION.search(result.stdout.decode(errors="replace"))
                return found[0] if found else ""
            problem = result.stderr.decode(errors="replace").rstrip()
    problem += libraries.find_missing(problem)
    print(f"warning: {output} does not start on this machine:\n{problem}")
    return ""


def build(output: Path, interpreter: str) -> None:
    """Without an interpreter, it selects one and includes a virtual environment's libraries."""
    if importlib.util.find_spec("google.protobuf.internal.builder") is None:
        sys.exit(f"this plugin requires protobuf 3.20 or later; {sys.executable} has an older one")
    archive = Archive(interpreter or sys.executable)
    paths = list(project_files(Path(".")))
    for path in paths:
        if path.suffix == ".py":
            archive.add(path.as_posix(), path)
    imports, words = scan(archive.files)

    # A file that the sources do not name may be a secret, or change between builds.
    own = [path for path in paths if path.parts[0] not in ("dodona", output.parts[0])]
    named = [path for path in own if path.suffix != ".py" and words.intersection(path.parts)]
    data = without_private(named)
    for path in data:
        archive.add(path.as_posix(), path)
    if data:
        archive.settings["UNPACK"] = True
        print(f"data files: {', '.join(map(str, data))}")

    included = set() if interpreter else add_libraries(archive, imports)
    if others := libraries.of_system(imports - included - PROTOCOL_IMPORTS):
        print(f"libraries that every host requires: {', '.join(others)}")
    path_text = archive.interpreter
    if not os.path.isabs(path_text) or len(path_text.split()) > 1:
        sys.exit(f"the interpreter must be an absolute path without spaces, got {path_text!r}")
    archive.write(output)
    description = "" if interpreter else describe(output)
    if included:
        archive.settings["DESCRIPTION"] = description
        archive.write(output)
    print(f"built {output}, which runs with {archive.interpreter}")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    build(Path(sys.argv[1]), sys.argv[2] if sys.argv[2:] else "")
