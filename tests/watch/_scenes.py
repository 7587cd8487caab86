"""How each fault changes the series of a healthy cluster, whose primary is pg1 (_series.py)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from tests.laboratory import PG
from tests.watch._series import Series, series

STEP_SECONDS = 5
# This is longer than the longest delay of any alert.
MINUTES = 12
GIB = 2**30


def patroni(name: str, node: str) -> Series:
    """Select a Patroni metric of a node."""
    return series(f"patroni_{name}", instance=node)


def up(job: str, node: str) -> Series:
    """Select the series that tells whether a source answers; at 0, its other series end."""
    return series("up", job=job, instance=node)


def unreachable(*nodes: str) -> dict[Series, str]:
    """Return the change by which no source of these nodes answers."""
    return {series("up", instance=node): "0" for node in nodes}


def textfile(folder: str, name: str) -> Series:
    """Select the date of a file of metrics, on the node that has this folder."""
    node = "pg1" if folder == JOURNAL else "backup1"
    return series("node_textfile_mtime_seconds", instance=node, file=f"{folder}/{name}.prom")


REPOSITORY, JOURNAL = "/var/lib/pgbackrest/backup/main", "/var/lib/journal"
SLOT = series("pg_replication_slots_pg_wal_lsn_diff", instance="pg1", slot_name="pg3")
IDLE = series("haproxy_process_idle_time_percent", instance="pg1", job="passerelle")
POOLER_CPU = series("pgbouncer_config_max_user_connections", instance="pgbouncer1")
DC1 = ("pg1", "pg2", "etcd1", "etcd2", "haproxy1", "pgbouncer1")
# Every node has written or replayed this much WAL.
WRITTEN = {
    patroni("xlog_location", "pg1"): str(5 * GIB),
    series("patroni_xlog_replayed_location"): str(5 * GIB),
    series("citadelle_archive_lsn_bytes"): str(5 * GIB),
}


@dataclass(frozen=True)
class Scene:
    """The series that differ from a healthy cluster's, and the alerts that must fire.

    A change is a constant or a sequence of promtool. It replaces every series that it selects, and
    is a new series if it selects none.
    """

    name: str
    changes: Mapping[Series, str]
    alerts: tuple[str, ...] = field(default=())
    step_seconds: int = STEP_SECONDS


def logical(
    node: str, *, idle: str = "0", retained: int = 0, limit: int = 2 * GIB
) -> dict[Series, str]:
    """Return what a node says of a logical slot; ``limit`` is max_slot_wal_keep_size, 0 if none."""
    slot = {"instance": node, "slot_name": "cdc"}
    typed, lost = {**slot, "slot_type": "logical"}, 0 < limit < retained
    state = "lost" if lost else "reserved"
    safe = series("pg_replication_slot_safe_wal_size_bytes", **typed)
    return {
        series("citadelle_logical_slot_inactive_seconds", **slot, database="app"): idle,
        series("pg_replication_slots_pg_wal_lsn_diff", **slot, database="app"): str(retained),
        series("pg_replication_slot_wal_status", **typed, wal_status=state): "1",
        **({safe: str(limit - retained)} if limit and not lost else {}),
    }


def refused(node: str) -> Series:
    """Return the series by which a node says that a database is read-only."""
    labels = {"datname": "app", "rolname": "app_owner", "reason": "read_only"}
    return series("citadelle_database_access_refused", instance=node, **labels)


GONE = "_x150"
IMPORT_ERRORS = series("citadelle_import_errors", instance="pg1")
NO_ROUTE = {
    series(f"haproxy_backend_{kind}_servers", proxy="rw"): "0" for kind in ("active", "backup")
}
SCENES = (
    Scene("tout va bien", {}),
    # There is no primary for two seconds, and the old one follows after half a minute.
    Scene(
        "bascule planifiée",
        {
            patroni("primary", "pg1"): "1x50 0x100",
            patroni("primary", "pg2"): "0x51 1x99",
            patroni("sync_standby", "pg2"): "1x50 0x100",
            patroni("sync_standby", "pg1"): "0x57 1x93",
        },
    ),
    # A standby comes back twice for two seconds, between two evaluations of the rules.
    Scene(
        "chaque nœud redémarré",
        {patroni("sync_standby", "pg2"): "1x50 0x11 1 0x11 1 0x11 1x300"},
        step_seconds=2,
    ),
    Scene("réplica redémarré", {up("patroni", "pg3"): "1x50 0x8 1x92"}),
    # PostgreSQL is scraped once a minute: a failed scrape stays the last value until the next.
    Scene(
        "trois redémarrages, chacun pendant la collecte de PostgreSQL",
        {
            up("patroni", "pg2"): "1x23 0 1x10 0 1x22 0 1x90",
            up("postgresql", "pg2"): "1x12 _x11 0 _x11 0 _x23 0 _x11 1x80",
        },
    ),
    Scene(
        "nœud qui redémarre en boucle",
        {
            up("patroni", "pg2"): "1x23" + " 1 0x4" * 22,
            up("postgresql", "pg2"): "1x23 0x130",
        },
        ("NoeudMuet",),
    ),
    Scene(
        "exporteur de PostgreSQL arrêté trois minutes",
        {up("postgresql", "pg2"): "1x23 0x35 1x90"},
        ("NoeudMuet",),
    ),
    # Prometheus has restarted with new labels, so no mark ends the former series.
    Scene(
        "serveur remplacé",
        {
            series("patroni_primary", instance="pg1", machine="ancienne"): "1x1 _x149",
            series("node_time_seconds", instance="backup1", machine="ancienne"): "0+5x1 _x149",
            series(
                "up", job="haproxy", instance="haproxy1", datacentre="dc1", machine="ancienne"
            ): "0x1 _x149",
        },
    ),
    Scene("personne ne mène", {patroni("primary", "pg1"): GONE}, ("AucunPrimaire",)),
    Scene(
        "machine saturée : le primaire sert, et ne répond pas à temps",
        {
            patroni("primary", "pg1"): "1x50 stale _x4 1x94",
            up("patroni", "pg1"): "1x50 0x4 1x94",
        },
    ),
    Scene(
        "machine saturée : HAProxy non plus",
        {
            patroni("primary", "pg1"): "1x50 stale _x4 1x94",
            up("patroni", "pg1"): "1x50 0x4 1x94",
            series("up", job="haproxy"): "1x50 0x4 1x94",
        },
    ),
    Scene(
        "primaire mort, et pas remplacé",
        {patroni("primary", "pg1"): GONE, up("patroni", "pg1"): "0", **NO_ROUTE},
        ("AucunPrimaire", "NoeudMuet", "EntreeSansServeur"),
    ),
    Scene("deux mènent", {patroni("primary", "pg2"): "1"}, ("DeuxPrimaires",)),
    Scene(
        "primaire bloqué vingt secondes, puis remplacé",
        {series("citadelle_primary_stalled", instance="pg2", node="pg1"): "0x110 1x4 0x40"},
        ("PrimaireBloque",),
    ),
    Scene(
        "réplica bloqué",
        {series("citadelle_repair_blocked", instance="pg2"): "1"},
        ("ReplicaNonRepare",),
    ),
    Scene(
        "un mot de passe essayé chaque seconde",
        {series("citadelle_refused_logins_total", instance="pg1", entry="pgbouncer1"): "0+5x150"},
        ("ConnexionsRefusees",),
    ),
    Scene(
        "vingt refus d'un coup",
        {series("citadelle_refused_logins_total", instance="pg1", entry="pg1"): "0x110 20x40"},
    ),
    Scene(
        "page abîmée",
        {series("citadelle_checksum_failures", instance="pg2"): "1"},
        ("PagesAbimees",),
    ),
    Scene("seul", {patroni("sync_standby", "pg2"): "0"}, ("PasDeRepliqueSynchrone",)),
    Scene(
        "commits sans réplica",
        {series("citadelle_commits_blocked", instance="pg1"): "1"},
        ("EcrituresEnAttente",),
    ),
    Scene("maintenance oubliée", {series("patroni_is_paused"): "1"}, ("PatroniEnPause",)),
    Scene(
        "réplica en retard",
        WRITTEN | {patroni("xlog_replayed_location", "pg3"): str(4 * GIB)},
        ("RetardDeReplication",),
    ),
    Scene(
        "site perdu",
        unreachable("pg3", "etcd3", "haproxy2", "pgbouncer2", "backup1"),
        ("CentreMuet",),
    ),
    # Prometheus is at the remote site. The main site is healthy, but cannot be observed.
    Scene(
        "lien coupé",
        unreachable(*DC1) | {series("etcd_server_has_leader", instance="etcd3"): "0"},
        ("CentreMuet",),
    ),
    # The link is cut as above, with a third site that only has an etcd member.
    Scene(
        "coupée du témoin aussi",
        {
            **unreachable(*DC1),
            series("up", instance="etcd2"): GONE,
            series("up", job="etcd", instance="etcd2", datacentre="temoin"): "0",
            series("etcd_server_has_leader", instance="etcd2"): GONE,
            series("etcd_server_has_leader", instance="etcd3"): "0",
        },
        ("CentreMuet",),
    ),
    Scene("nœud arrêté", {up("patroni", "pg3"): "0"}, ("NoeudMuet",)),
    # The pooler's exporter still answers.
    Scene(
        "pooler arrêté",
        {series("pgbouncer_up", instance="pgbouncer1", datacentre="dc1"): "0"},
        ("NoeudMuet",),
    ),
    Scene(
        "etcd sans majorité",
        {series("etcd_server_has_leader"): "0"},
        ("EtcdSansChef",),
    ),
    Scene(
        "un membre coupé des deux autres", {series("etcd_server_has_leader", instance="etcd1"): "0"}
    ),
    Scene(
        "disque d'etcd lent",
        {
            series("etcd_disk_wal_fsync_duration_seconds_bucket", instance="etcd1"): "0",
            **{
                series(
                    "etcd_disk_wal_fsync_duration_seconds_bucket", instance="etcd1", le=bound
                ): "0+10x150"
                for bound in ("1.024", "2.048", "4.096", "8.192", "+Inf")
            },
        },
        ("EtcdLent",),
    ),
    Scene(
        "etcd rempli",
        {
            series("etcd_mvcc_db_total_size_in_bytes", instance="etcd1"): "60000000",
            series("etcd_server_quota_backend_bytes", instance="etcd1"): "64000000",
        },
        ("EtcdPresquePlein",),
    ),
    Scene(
        "PostgreSQL refuse le rôle de supervision",
        {series("pg_up"): "0", series("pg_exporter_last_scrape_error"): "1"},
        ("MesuresAbsentes",),
    ),
    # The exporter keeps one connection open, and makes a new one for its collectors.
    Scene(
        "PostgreSQL refuse les nouvelles connexions de l'exporteur",
        {series("pg_scrape_collector_success"): GONE},
        ("MesuresAbsentes",),
    ),
    Scene(
        "une requête de l'exporteur échoue",
        {series("pg_exporter_last_scrape_error", instance="pg1"): "1"},
        ("MesuresAbsentes",),
    ),
    Scene(
        "fichier de mesures illisible",
        {series("node_textfile_scrape_error", instance="backup1"): "1"},
        ("MesuresAbsentes",),
    ),
    Scene(
        "gardien des journaux arrêté", {textfile(JOURNAL, "logins"): "-90000"}, ("MesuresAbsentes",)
    ),
    Scene(
        "5000 sans serveur",
        {series("haproxy_backend_active_servers", instance="haproxy1", proxy="rw"): "0"},
        ("EntreeSansServeur",),
    ),
    Scene(
        "clients bloqués",
        {series("pgbouncer_pools_client_maxwait_seconds", instance="pgbouncer1"): "30"},
        ("ClientsEnAttente",),
    ),
    Scene(
        "pooler oublié",
        {series("pgbouncer_databases_paused", instance="pgbouncer1"): "1"},
        ("PoolerEnPause",),
    ),
    Scene("passerelle saturée", {IDLE: "4"}, ("ProxySature",)),
    Scene("pooler saturé", {POOLER_CPU: "1000097"}, ("PoolerSature",)),
    Scene("proxy et pooler chargés", {IDLE: "20", POOLER_CPU: "1000080"}),
    Scene("passerelle muette", {up("passerelle", "pg1"): "0"}, ("MesuresAbsentes",)),
    Scene("base mise en lecture seule", {refused(node): "1" for node in PG}, ("BaseInaccessible",)),
    Scene("base rouverte avant la collecte suivante", {refused("pg1"): "_x50 1 _x11 stale _x80"}),
    Scene("réplica qui n'a pas rejoué la réouverture", {refused("pg3"): "1"}),
    Scene(
        "base désactivée dans un pooler",
        {series("pgbouncer_databases_disabled", instance="pgbouncer1"): "1"},
        ("BaseInaccessible",),
    ),
    Scene(
        "dépôt qui refuse le WAL",
        {
            series("pg_stat_archiver_failed_count", instance="pg1"): "0+1x150",
            series("pg_stat_archiver_archived_count", instance="pg1"): "7",
        },
        ("ArchivageEnEchec",),
    ),
    Scene(
        "WAL abandonné",
        {
            series("pg_stat_archiver_failed_count", instance="pg1"): "7",
            series("pg_stat_archiver_archived_count", instance="pg1"): "0+1x150",
            series("citadelle_archive_last_timestamp_seconds", instance="backup1"): "0",
        },
        ("ArchivageEnEchec",),
    ),
    # The repository's machine is down, and the pending WAL exceeds BACKUP_QUEUE_MB.
    Scene(
        "dépôt mort, WAL abandonné",
        {
            up("depot", "backup1"): "0",
            series("pg_stat_archiver_failed_count", instance="pg1"): "0+1x150",
            series("pg_stat_archiver_archived_count", instance="pg1"): "0+1x150",
        },
        ("ArchivageEnEchec", "NoeudMuet"),
    ),
    # Every other attempt fails, but the WAL arrives.
    Scene(
        "dépôt occupé",
        {
            series("pg_stat_archiver_failed_count", instance="pg1"): "0+1x150",
            series("pg_stat_archiver_archived_count", instance="pg1"): "0+1x150",
            series("citadelle_archive_last_timestamp_seconds", instance="backup1"): "0+5x150",
        },
    ),
    Scene(
        "archivage trop lent",
        WRITTEN | {series("citadelle_archive_lsn_bytes"): "0+1000000x150"},
        ("ArchivageEnRetard",),
    ),
    Scene(
        "segment perdu",
        {series("citadelle_archive_gap_segments", instance="backup1", segment="A"): "1"},
        ("TrouDansLesArchives",),
    ),
    Scene(
        "fichier perdu",
        {series("citadelle_repository_damaged", instance="backup1"): "1"},
        ("SauvegardeAbimee",),
    ),
    Scene(
        "jamais relues",
        {series("citadelle_verify_last_timestamp_seconds", instance="backup1"): "-3e6"},
        ("VerificationEnRetard",),
    ),
    Scene(
        "copie arrêtée",
        {
            series(
                "citadelle_copy_last_timestamp_seconds", instance="backup1", copie="sftp"
            ): "-4000"
        },
        ("CopieEnRetard",),
    ),
    Scene(
        "bucket sans verrou",
        {series("citadelle_copy_lock_days", instance="backup1"): "0"},
        ("CopieSansVerrou",),
    ),
    Scene(
        "sauvegardes effacées à la main",
        {series("citadelle_repository_lost_files", instance="backup1", copie="sftp"): "12"},
        ("FichiersPerdus",),
    ),
    Scene(
        "sauvegarde manquée",
        {series("citadelle_backup_overdue_seconds", instance="backup1"): "20000"},
        ("SauvegardeEnRetard",),
    ),
    Scene(
        "planificateur muet",
        {textfile(REPOSITORY, "measures"): "-90000"},
        ("SauvegardeEnRetard", "MesuresAbsentes"),
    ),
    Scene(
        "jamais essayé",
        {
            series("citadelle_repository_created_timestamp_seconds", instance="backup1"): "-3e6",
            series("citadelle_drill_last_timestamp_seconds", instance="backup1"): GONE,
        },
        ("EssaiDeRestaurationAncien",),
    ),
    Scene(
        "essayé depuis",
        {
            series("citadelle_repository_created_timestamp_seconds", instance="backup1"): "-9e6",
            series("citadelle_drill_last_timestamp_seconds", instance="backup1"): "-90000",
        },
    ),
    Scene(
        "essai manqué",
        {series("citadelle_drill_problems", instance="backup1"): "1"},
        ("EssaiDeRestaurationAncien",),
    ),
    Scene(
        "archive en retard",
        {
            series("citadelle_dump_archives_overdue", instance="backup1"): "1",
            series("citadelle_dump_archives_damaged", instance="backup1"): "0",
        },
        ("ArchiveManquante",),
    ),
    Scene(
        "suivi des archives arrêté",
        {textfile(REPOSITORY, "dumps"): "-90000"},
        ("ArchiveManquante",),
    ),
    Scene(
        "archive abîmée",
        {
            series("citadelle_dump_archives_overdue", instance="backup1"): "0",
            series("citadelle_dump_archives_damaged", instance="backup1"): "1",
        },
        ("ArchiveAbimee",),
    ),
    Scene("réplica parti", {SLOT: str(2 * GIB)}, ("WalRetenu",)),
    Scene("slot lu, ou quitté depuis peu", logical("pg1", idle="0+5x150", retained=GIB // 4)),
    Scene(
        "copies d'un slot sur les réplicas",
        logical("pg1")
        | logical("pg2", idle="90000", retained=3 * GIB // 2)
        | logical("pg3", idle="90000", retained=3 * GIB),
    ),
    # For a minute, the new primary's last sample dates from when it was a standby.
    Scene(
        "slot qui suit une bascule",
        {
            patroni("primary", "pg1"): "1x50 0x100",
            patroni("primary", "pg2"): "0x51 1x99",
            **logical("pg1", idle="0x50 90000x100"),
            **logical("pg2", idle="90000x63 0x87"),
        },
    ),
    Scene("slot oublié", logical("pg1", idle="4000"), ("SlotLogiqueAbandonne",)),
    Scene(
        "slot oublié, Patroni muet par instants",
        {patroni("primary", "pg1"): "1x22 stale " * 7, **logical("pg1", idle="4000")},
        ("SlotLogiqueAbandonne",),
    ),
    Scene("slot lu trop lentement", logical("pg1", retained=600 << 20), ("SlotLogiqueAbandonne",)),
    Scene("slot sans limite", logical("pg1", retained=2 * GIB, limit=0), ("SlotLogiqueAbandonne",)),
    Scene("slot invalidé", logical("pg1", idle="4000", retained=3 * GIB), ("SlotLogiquePerdu",)),
    Scene("slot déclaré et absent", dict.fromkeys(logical("pg1"), GONE), ("SlotLogiquePerdu",)),
    # No stale marker ends the series, so its last sample is returned until the end of the scene.
    Scene(
        "slot disparu pendant un redémarrage de Prometheus",
        logical("pg1", idle="0x90 _x60"),
        ("SlotLogiquePerdu",),
    ),
    Scene(
        "vieux multixact",
        {series("pg_database_wraparound_age_datminmxid_seconds", instance="pg1"): "1.5e9"},
        ("MultixactsAges",),
    ),
    Scene(
        "import qui ne reçoit plus rien",
        {series("citadelle_import_stalled", instance="pg1"): "1"},
        ("ImportBloque",),
    ),
    Scene("table d'un import qui ne se copie pas", {IMPORT_ERRORS: "0+1x150"}, ("ImportBloque",)),
    Scene("import repris après une erreur", {IMPORT_ERRORS: "0+0x70 1+0x80"}),
    Scene(
        "failover imprévu",
        {series("citadelle_failover_last_timestamp_seconds", instance="pg2"): "_x110 550x40"},
        ("FailoverImprevu",),
    ),
    Scene(
        "vieille transaction",
        {series("pg_database_wraparound_age_datfrozenxid_seconds", instance="pg1"): "1.5e9"},
        ("TransactionsAgees",),
    ),
    Scene(
        "disque plein",
        {series("node_filesystem_avail_bytes", instance="pg1"): "3"},
        ("DisquePresquePlein",),
    ),
    # test_forecast.py plays the weeks that lead to this forecast.
    Scene(
        "dépôt plein dans dix jours",
        {series("disque:jours_restants", instance="backup1"): "10"},
        ("DisqueBientotPlein",),
    ),
    Scene(
        "mémoire prise",
        {series("node_memory_MemAvailable_bytes", instance="pg1"): "3"},
        ("MemoireEpuisee",),
    ),
    # promtool's clock starts at 0, and advances by the step.
    Scene(
        "horloge qui dérive",
        {series("node_time_seconds", instance="pg3"): "60+5x150"},
        ("HorlogeFausse",),
    ),
    Scene("horloge juste", {series("node_time_seconds", instance="pg3"): "0+5x150"}),
    Scene(
        "relais qui refuse",
        {
            series(
                "alertmanager_notifications_failed_total", instance="watch1", integration="email"
            ): "0+1x150"
        },
        ("AlertesNonParties",),
    ),
    Scene(
        "renouvellement manqué",
        {series("citadelle_certificate_end_timestamp_seconds", plane="rest"): "1700000"},
        ("CertificatNonRenouvele",),
    ),
    Scene(
        "certificats oubliés",
        {series("citadelle_certificate_end_timestamp_seconds", plane="rest"): "90000"},
        ("CertificatNonRenouvele", "CertificatPresqueFini"),
    ),
)
