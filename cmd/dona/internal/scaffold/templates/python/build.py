"""Packs the plugin's .py files into one executable zip archive. Do not edit.

Usage: python3 -m dodona.build OUTPUT [INTERPRETER]
"""

import importlib.util
import os
import sys
import traceback
import zipfile
from collections.abc import Iterator
from pathlib import Path

MAIN = b'import runpy\nrunpy.run_module("main", run_name="__main__")\n'


def sources(directory: Path) -> Iterator[Path]:
    """Yields the .py files, except hidden ones and those of virtual environments."""
    for path in sorted(directory.iterdir()):
        if path.name.startswith(".") or (path / "pyvenv.cfg").exists():
            continue
        if path.is_dir():
            yield from sources(path)
        elif path.suffix == ".py":
            yield path


def build(output: Path, interpreter: str) -> None:
    if importlib.util.find_spec("google.protobuf.internal.builder") is None:
        sys.exit(f"this plugin requires protobuf 3.20 or later; {sys.executable} has an older one")
    if not os.path.isabs(interpreter) or len(interpreter.split()) > 1:
        sys.exit(f"the interpreter must be an absolute path without spaces, got {interpreter!r}")
    files = {path.as_posix(): path.read_bytes() for path in sources(Path("."))}
    for name, source in files.items():
        try:
            compile(source, name, "exec")
        except SyntaxError as error:
            sys.exit("".join(traceback.format_exception_only(type(error), error)).rstrip())
    files["__main__.py"] = MAIN
    # Python finds a package without __init__.py only if its directory has an entry.
    directories = {f"{parent}/" for name in files for parent in list(Path(name).parents)[:-1]}
    files.update(dict.fromkeys(directories, b""))

    output.parent.mkdir(parents=True, exist_ok=True)
    with output.open("wb") as file:
        file.write(b"#!" + os.fsencode(interpreter) + b"\n")
        # Without timestamps, the same sources produce the same digest. Without compression, a
        # host can recognize the file as a plugin by the handshake's cookie.
        with zipfile.ZipFile(file, "w") as archive:
            for name in sorted(files):
                archive.writestr(zipfile.ZipInfo(name), files[name])
    output.chmod(0o755)
    print(f"built {output}, which runs with {interpreter}")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    build(Path(sys.argv[1]), sys.argv[2] if sys.argv[2:] else sys.executable)
