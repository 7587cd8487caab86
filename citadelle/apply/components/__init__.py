"""Act on one kind of component: install, start, stop or reload it, and wait until it serves."""
