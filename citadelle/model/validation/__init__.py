"""Rules that check ``machines.yml`` and ``databases.yml`` as a whole, and against ``.env``."""
