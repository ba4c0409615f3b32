from django.core.management import execute_from_command_line

import app  # noqa: F401 (configures Django)

execute_from_command_line()
