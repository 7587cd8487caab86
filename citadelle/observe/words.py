"""What Patroni and the engine call a state or a role, as operators read it."""

from __future__ import annotations

# The primary has another name in each of Patroni's answers.
ROLES = {
    "leader": "primaire",
    "primary": "primaire",
    "sync_standby": "réplica sync.",
    "replica": "réplica",
}
STATES = {
    # Patroni's (postgresql/misc.py, PostgresqlState), and what it says of a replica that runs.
    "initializing new cluster": "se crée",
    "initdb failed": "création échouée",
    "creating replica": "se copie",
    "running": "en marche",
    "streaming": "réplique",
    "in archive recovery": "rattrape",
    "starting": "démarre",
    "start failed": "démarrage échoué",
    "restarting": "redémarre",
    "restart failed": "redémarrage échoué",
    "stopping": "s'arrête",
    "stopped": "arrêté",
    "stop failed": "arrêt échoué",
    "crashed": "tombé",
    # The engine's, for a container that does not run, or that is not healthy.
    "created": "jamais démarré",
    "exited": "arrêté",
    "dead": "arrêté",
    "paused": "suspendu",
    "removing": "disparaît",
    "unhealthy": "malade",
    "healthy": "sain",
    # Ours, for one whose holder has restarted, and one whose machine does not answer.
    "disconnected": "sans réseau (« invoke up »)",
    "unknown": "inconnu",
}


def state(word: str) -> str:
    """Return a state in French; one that is not known as it is."""
    return STATES.get(word, word)


def role(word: str) -> str:
    """Return a role in French; one that is not known as it is."""
    return ROLES.get(word, word)
