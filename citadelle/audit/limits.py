"""The product's known limits: the controls that may fail without failing the audit.

A limit has no reviewer and no date, because only a site can accept a risk (`deviations`). It has no
effect where its control passes.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class KnownLimit:
    """Why a control fails, in French. ``one_machine`` excludes clusters on several machines."""

    explanation: str
    one_machine: bool = False


LIMITS = {
    "CT-24": KnownLimit(
        "Le mode de SELinux et le réglage du moteur valent pour tout le serveur : Citadelle ne "
        "les change pas (docs/serveurs.md). Les autres protections des conteneurs (CT-02 à CT-11) "
        "n'en dépendent pas."
    ),
    "LI-04": KnownLimit(
        "Un cluster sur une seule machine sert aux essais. Sur des serveurs, chiffrez les disques "
        "(docs/serveurs.md), ou inscrivez votre propre écart.",
        one_machine=True,
    ),
    "LI-05": KnownLimit(
        "Un conteneur n'a pas /dev/watchdog. Si Patroni est figé, le réplica synchrone est promu "
        "et l'ancien primaire n'acquitte plus aucun commit ; il peut encore servir des lectures."
    ),
    "LI-07": KnownLimit(
        "etcd vient des paquets Debian, sans construction locale. Les failles restantes demandent "
        "un certificat dcs-client (lecture voisine d'une clé accordée) ou l'accès au réseau dcs "
        "(poignées de main lentes) ; le rôle de Patroni porte sur un préfixe, non sur une clé "
        "seule."
    ),
    "LI-08": KnownLimit(
        "Les jetons sont opaques, gardés en mémoire par chaque membre et oubliés à son arrêt. "
        "L'autre choix, JWT, demande une clé de signature à protéger sur chaque membre."
    ),
    "LI-09": KnownLimit(
        "Avec deux centres de données, l'un porte forcément la majorité : sa perte arrête le "
        "primaire, sans bascule automatique. Il en faut trois pour un arbitrage automatique."
    ),
    "LI-10": KnownLimit(
        "Ni Patroni ni PgBouncer ne lisent de liste de révocation. La réponse est la courte durée "
        "des certificats (CE-03) et le renouvellement d'un plan entier."
    ),
    "LI-11": KnownLimit(
        "Le chiffrement demande la clé de chaque exploitant : « invoke secrets.encrypt » "
        "(docs/secrets.md). Sans lui, .env et les clés sont en mode 600 sur le disque de "
        "l'exploitant, à chiffrer."
    ),
    "LI-12": KnownLimit(
        "PgBouncer distingue un nom inconnu d'un mot de passe faux, et aucun réglage ne les "
        "confond. Les noms ne sont pas des secrets ; les mots de passe ont au moins 20 "
        "caractères, tirés au hasard par défaut."
    ),
    "LI-13": KnownLimit(
        "PgBouncer n'offre pas SCRAM-SHA-256-PLUS à ses clients. Ils vérifient le serveur "
        "(sslmode=verify-full) ; les ports de HAProxy, eux, offrent la liaison au canal."
    ),
    "LI-15": KnownLimit(
        "Sans collecteur désigné dans .env, les journaux restent dans les volumes de la machine. "
        "En production, renseignez SYSLOG_ADDRESS."
    ),
}
