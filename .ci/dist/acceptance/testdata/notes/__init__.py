"""A package, so that mypy can tell this app.py from the other one."""
