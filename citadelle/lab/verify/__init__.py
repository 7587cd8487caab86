"""`nox -s verify`: choose the stages, run them, and keep their results."""
