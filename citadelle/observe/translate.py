"""Translate the states and roles that Patroni and the engine report into French."""

from __future__ import annotations

from citadelle.clients.patroni import PatroniRole

# Patroni calls the primary "leader" or "primary", depending on the API endpoint.
ROLES: dict[str, str] = {
    PatroniRole.LEADER: "primaire",
    PatroniRole.PRIMARY: "primaire",
    PatroniRole.SYNC_STANDBY: "réplica sync.",
    PatroniRole.REPLICA: "réplica",
}
STATES = {
    # These are Patroni's states (postgresql/misc.py, PostgresqlState) and its replication states.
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
    # These are the engine's container states and health statuses.
    "created": "jamais démarré",
    "exited": "arrêté",
    "dead": "arrêté",
    "paused": "suspendu",
    "removing": "disparaît",
    "unhealthy": "malade",
    "healthy": "sain",
    # These are Citadelle's: the pause container has restarted, or the machine does not answer.
    "disconnected": "sans réseau (« invoke up »)",
    "unknown": "inconnu",
}


def state(word: str) -> str:
    """Return a state in French, or unchanged if it is unknown."""
    return STATES.get(word, word)


def role(word: str) -> str:
    """Return a role in French, or unchanged if it is unknown."""
    return ROLES.get(word, word)
