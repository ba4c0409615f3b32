"""The __main__.py of the built archive. It unpacks data files and libraries, and runs main.py."""

import os
import runpy
import sys
import zipfile

# The build sets these.
UNPACK = False
DESCRIPTION = ""
NATIVE_PLATFORM = ""
SITE_PACKAGES = ""  # of the virtual environment that ran the build


def platform() -> str:
    """Returns what native code is built for."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    return f"Python {version} on {sys.platform}-{os.uname().machine}"


def unpack(path: str, with_libraries: bool) -> None:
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
    sys.path[0] = root
    included = os.path.join(root, ".libraries") if with_libraries else ""
    # A host that has the environment also has its editable packages, and those loaded by name.
    directories = [each for each in (included, SITE_PACKAGES) if os.path.isdir(each)]
    # As in a virtual environment, they follow the standard library and precede the system's.
    system = [i for i, entry in enumerate(sys.path) if entry.endswith("-packages")]
    first = min(system, default=len(sys.path))
    sys.path[first:first] = directories
    for directory in directories:
        site.addsitedir(directory)


if __name__ == "__main__":
    # On another platform, the plugin uses the host's libraries.
    fits = NATIVE_PLATFORM in ("", platform())
    # Unpacking and importing can be slow, and --describe has only 2 s.
    if fits and DESCRIPTION and sys.argv[1:] == ["--describe"]:
        sys.stdout.write(DESCRIPTION)
        sys.exit()
    if UNPACK:
        unpack(os.path.dirname(__file__), with_libraries=fits)
    try:
        runpy.run_module("main", run_name="__main__")
    except ImportError as error:
        if fits:
            raise
        problem = f"this plugin has native code for {NATIVE_PLATFORM}, but this is {platform()}"
        sys.exit(f"{problem}: {error}")
