"""The __main__.py of the built archive. It unpacks data files and libraries, and runs main.py."""

import os
import runpy
import sys
import zipfile

# The build sets these.
UNPACK = False
DESCRIPTION = ""
NATIVE_PLATFORM = ""


def platform() -> str:
    """Returns what native code is built for."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    return f"Python {version} on {sys.platform}-{os.uname().machine}"


def unpack(path: str) -> None:
    """Writes the files into TMPDIR, which the host removes, and enters their directory."""
    import atexit
    import shutil
    import site
    import tempfile

    root = os.path.abspath(tempfile.mkdtemp(prefix="plugin-"))
    atexit.register(shutil.rmtree, root, ignore_errors=True)
    with zipfile.ZipFile(path) as archive:
        for entry in archive.infolist():
            file = archive.extract(entry, root)
            if entry.external_attr >> 16 & 0o100:
                os.chmod(file, 0o700)
    os.chdir(root)
    libraries = os.path.join(root, ".libraries")
    sys.path[0] = root
    # As in a virtual environment, they follow the standard library and precede the system's.
    system = [i for i, entry in enumerate(sys.path) if entry.endswith("-packages")]
    sys.path.insert(min(system, default=len(sys.path)), libraries)
    site.addsitedir(libraries)


if __name__ == "__main__":
    if NATIVE_PLATFORM not in ("", platform()):
        sys.exit(f"this plugin has native code for {NATIVE_PLATFORM}, but this is {platform()}")
    # Unpacking and importing can be slow, and --describe has only 2 s.
    if DESCRIPTION and sys.argv[1:] == ["--describe"]:
        sys.stdout.write(DESCRIPTION)
        sys.exit()
    if UNPACK:
        unpack(os.path.dirname(__file__))
    runpy.run_module("main", run_name="__main__")
