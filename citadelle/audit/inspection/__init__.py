"""Helpers of the controls: they inspect containers, networks, volumes, listeners and versions."""
