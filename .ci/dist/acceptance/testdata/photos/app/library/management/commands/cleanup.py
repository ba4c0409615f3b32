from pathlib import Path
from typing import Any

from django.core.management.base import BaseCommand

from library.jobs import identify


class Command(BaseCommand):
    def handle(self, *args: Any, **options: Any) -> None:
        Path("uploads/cleaned").write_text(identify())
