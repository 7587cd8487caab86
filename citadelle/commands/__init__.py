"""The Invoke tasks: options, help and exit codes. `tasks.py` arranges them in groups.

Each task imports its code when it runs, so that the help starts fast.
"""
