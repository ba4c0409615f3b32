import os
import time
from pathlib import Path


def identify() -> str:
    return f"{Path('version').read_text().strip()} {os.environ['MAIL_KEY']}"


def process(name: str) -> None:
    """Records the version and key that processed an upload. It waits while NAME.hold exists."""
    Path(f"uploads/{name}.started").touch()
    while Path(f"uploads/{name}.hold").exists():
        time.sleep(0.1)
    Path(f"uploads/{name}.done").write_text(identify())
