"""Metric series for the alert tests: a healthy baseline, and how each fault changes it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from tests.laboratory import ETCD, PG

STEP_SECONDS = 5
# This is longer than the longest delay of any alert.
MINUTES = 12
GIB = 2**30


def series(name: str, /, **labels: str) -> str:
    """Return a series as Prometheus writes it."""
    inside = ",".join(f'{key}="{value}"' for key, value in labels.items())
    return f"{name}{{{inside}}}"


def patroni(name: str, node: str) -> str:
    """Return the series of a Patroni metric for a node."""
    return series(f"patroni_{name}", instance=node)


def up(job: str, node: str, site: str) -> str:
    """Return the series that tells whether a scrape target answers."""
    return series("up", job=job, instance=node, datacentre=site)


SLOT = series("pg_replication_slots_pg_wal_lsn_diff", instance="pg1", slot_name="pg3")
AGE = series("pg_database_wraparound_age_datfrozenxid_seconds", instance="pg1", datname="app")
IDLE = series("haproxy_process_idle_time_percent", instance="pg1", job="passerelle")
POOLER_CPU = series("pgbouncer_config_max_user_connections", instance="pgbouncer1")
SITES = {"1": "dc1", "2": "dc1", "3": "remote"}
PROXIES = {("haproxy", "haproxy1"): "dc1", ("haproxy", "haproxy2"): "remote"}
NODES = [("patroni", node) for node in PG] + [("etcd", node) for node in ETCD]
# In this healthy baseline, pg1 is the primary and pg2 its synchronous standby.
WELL: Mapping[str, str] = {
    **{up(job, node, SITES[node[-1]]): "1" for job, node in NODES},
    **{up(*proxy, site): "1" for proxy, site in PROXIES.items()},
    **{patroni("primary", node): str(int(node == "pg1")) for node in PG},
    **{patroni("replica", node): str(int(node != "pg1")) for node in PG},
    **{patroni("sync_standby", node): str(int(node == "pg2")) for node in PG},
    **{patroni("is_paused", node): "0" for node in PG},
    patroni("xlog_location", "pg1"): str(5 * GIB),
    **{patroni("xlog_replayed_location", node): str(5 * GIB) for node in ("pg2", "pg3")},
    **{series("etcd_server_has_leader", instance=node): "1" for node in ETCD},
    series("etcd_mvcc_db_total_size_in_bytes", instance="etcd1"): "1000000",
    series("etcd_server_quota_backend_bytes", instance="etcd1"): "64000000",
    series("haproxy_backend_active_servers", instance="haproxy1", proxy="rw"): "1",
    series("haproxy_backend_active_servers", instance="haproxy1", proxy="ro"): "0",
    # The backup servers are those of the other datacentre.
    series("haproxy_backend_backup_servers", instance="haproxy1", proxy="rw"): "0",
    series("haproxy_backend_backup_servers", instance="haproxy1", proxy="ro"): "1",
    series("pgbouncer_pools_client_maxwait_seconds", instance="pgbouncer1"): "0",
    series("pgbouncer_databases_paused", instance="pgbouncer1", name="app"): "0",
    series("pgbouncer_databases_disabled", instance="pgbouncer1", name="app"): "0",
    series("citadelle_backup_overdue_seconds", instance="backup1"): "0",
    series("node_textfile_mtime_seconds", file="measures.prom"): "0+5x150",
    series("node_filesystem_avail_bytes", instance="pg1"): "50",
    series("node_filesystem_size_bytes", instance="pg1"): "100",
    series("node_memory_MemAvailable_bytes", instance="pg1"): "50",
    series("node_memory_MemTotal_bytes", instance="pg1"): "100",
    series("citadelle_certificate_end_timestamp_seconds", plane="rest"): "9000000",
}


@dataclass(frozen=True)
class Scene:
    """The series that differ from the baseline, and the alerts that must fire."""

    name: str
    changes: Mapping[str, str]
    alerts: tuple[str, ...] = field(default=())
    step_seconds: int = STEP_SECONDS

    def constantly(self, value: str) -> str:
        """Repeat a value for the whole scene, unless it is already a promtool sequence."""
        return value if "x" in value else f"{value}+0x{MINUTES * 60 // self.step_seconds}"


def logical(
    node: str, *, idle: str = "0", retained: int = 0, limit: int = 2 * GIB
) -> dict[str, str]:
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


def refused(node: str) -> str:
    """Return the series by which a node says that a database is read-only."""
    labels = {"datname": "app", "rolname": "app_owner", "reason": "read_only"}
    return series("citadelle_database_access_refused", instance=node, **labels)


GONE = "_x150"
PRIMARY_ANSWERS = {series("pg_up", instance="pg1"): "1"}
WRITABLE = series("haproxy_backend_active_servers", instance="haproxy1", proxy="rw")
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
        {
            patroni("sync_standby", "pg2"): "1x50 0x11 1 0x11 1 0x11 1x300",
            series("node_textfile_mtime_seconds", file="measures.prom"): "0+2x400",
        },
        step_seconds=2,
    ),
    Scene("réplica redémarré", {up("patroni", "pg3", "remote"): "1x50 0x8 1x92"}),
    # PostgreSQL is scraped once a minute: a failed scrape stays the last value until the next.
    Scene(
        "trois redémarrages, chacun pendant la collecte de PostgreSQL",
        {
            up("patroni", "pg2", "dc1"): "1x23 0 1x10 0 1x22 0 1x90",
            up("postgresql", "pg2", "dc1"): "1x12 _x11 0 _x11 0 _x23 0 _x11 1x80",
        },
    ),
    Scene(
        "nœud qui redémarre en boucle",
        {
            up("patroni", "pg2", "dc1"): "1x23" + " 1 0x4" * 22,
            up("postgresql", "pg2", "dc1"): "1x23 0x130",
        },
        ("NoeudMuet",),
    ),
    Scene(
        "exporteur de PostgreSQL arrêté trois minutes",
        {up("postgresql", "pg2", "dc1"): "1x23 0x35 1x90"},
        ("NoeudMuet",),
    ),
    Scene("personne ne mène", {patroni("primary", "pg1"): GONE}, ("AucunPrimaire",)),
    Scene(
        "machine saturée : le primaire sert, et ne répond pas à temps",
        {
            patroni("primary", "pg1"): "1x50 stale _x4 1x94",
            up("patroni", "pg1", "dc1"): "1x50 0x4 1x94",
        },
    ),
    Scene(
        "machine saturée : HAProxy non plus",
        {
            patroni("primary", "pg1"): "1x50 stale _x4 1x94",
            up("patroni", "pg1", "dc1"): "1x50 0x4 1x94",
            WRITABLE: "1x50 stale _x4 1x94",
        },
    ),
    Scene(
        "primaire mort, et pas remplacé",
        {patroni("primary", "pg1"): GONE, up("patroni", "pg1", "dc1"): "0", WRITABLE: "0"},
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
    Scene("maintenance oubliée", {patroni("is_paused", "pg1"): "1"}, ("PatroniEnPause",)),
    Scene(
        "réplica en retard",
        {patroni("xlog_replayed_location", "pg3"): str(4 * GIB)},
        ("RetardDeReplication",),
    ),
    Scene(
        "site perdu",
        {
            up("patroni", "pg3", "remote"): "0",
            up("etcd", "etcd3", "remote"): "0",
            up("haproxy", "haproxy2", "remote"): "0",
        },
        ("CentreMuet",),
    ),
    # Prometheus is at the remote site. The main site is healthy, but cannot be observed.
    Scene(
        "lien coupé",
        {
            **{up("patroni", node, "dc1"): "0" for node in ("pg1", "pg2")},
            **{up("etcd", node, "dc1"): "0" for node in ("etcd1", "etcd2")},
            up("haproxy", "haproxy1", "dc1"): "0",
            **{patroni("primary", node): GONE for node in ("pg1", "pg2")},
            **{patroni("sync_standby", node): GONE for node in ("pg1", "pg2")},
            **{series("etcd_server_has_leader", instance=f"etcd{n}"): GONE for n in (1, 2)},
            series("etcd_server_has_leader", instance="etcd3"): "0",
        },
        ("CentreMuet",),
    ),
    # The link is cut as above, with a third site that only has an etcd member.
    Scene(
        "coupée du témoin aussi",
        {
            **{up("patroni", node, "dc1"): "0" for node in ("pg1", "pg2")},
            up("etcd", "etcd1", "dc1"): "0",
            up("haproxy", "haproxy1", "dc1"): "0",
            up("etcd", "etcd2", "dc1"): GONE,
            up("etcd", "etcd2", "temoin"): "0",
            **{patroni("primary", node): GONE for node in ("pg1", "pg2")},
            **{patroni("sync_standby", node): GONE for node in ("pg1", "pg2")},
            **{series("etcd_server_has_leader", instance=f"etcd{n}"): GONE for n in (1, 2)},
            series("etcd_server_has_leader", instance="etcd3"): "0",
        },
        ("CentreMuet",),
    ),
    Scene("nœud arrêté", {up("patroni", "pg2", "dc1"): "0"}, ("NoeudMuet",)),
    # The pooler's exporter still answers.
    Scene(
        "pooler arrêté",
        {series("pgbouncer_up", instance="pgbouncer1", datacentre="dc1"): "0"},
        ("NoeudMuet",),
    ),
    Scene(
        "etcd sans majorité",
        {series("etcd_server_has_leader", instance=node): "0" for node in ETCD},
        ("EtcdSansChef",),
    ),
    Scene(
        "un membre coupé des deux autres", {series("etcd_server_has_leader", instance="etcd1"): "0"}
    ),
    # This happens when Prometheus' disk is full: its stored samples soon become stale.
    Scene(
        "plus aucune mesure",
        {name: f"{value.removesuffix('x150')}x20 _x124" for name, value in WELL.items()},
        ("SupervisionAveugle",),
    ),
    Scene(
        "disque d'etcd lent",
        {
            series("etcd_disk_wal_fsync_duration_seconds_bucket", instance="etcd1", le=bound): grows
            for bound, grows in {"0.5": "0+1x150", "1.0": "0+9x150", "+Inf": "0+10x150"}.items()
        },
        ("EtcdLent",),
    ),
    Scene(
        "etcd rempli",
        {series("etcd_mvcc_db_total_size_in_bytes", instance="etcd1"): "60000000"},
        ("EtcdPresquePlein",),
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
        {series("pgbouncer_databases_paused", instance="pgbouncer1", name="app"): "1"},
        ("PoolerEnPause",),
    ),
    Scene("passerelle saturée", {IDLE: "4"}, ("ProxySature",)),
    Scene("pooler saturé", {POOLER_CPU: "1000097"}, ("PoolerSature",)),
    Scene("proxy et pooler chargés", {IDLE: "20", POOLER_CPU: "1000080"}),
    Scene("passerelle muette", {up("passerelle", "pg1", "dc1"): "0"}),
    Scene("base mise en lecture seule", {refused(node): "1" for node in PG}, ("BaseInaccessible",)),
    Scene("base rouverte avant la collecte suivante", {refused("pg1"): "_x50 1 _x11 stale _x80"}),
    Scene("réplica qui n'a pas rejoué la réouverture", {refused("pg3"): "1"}),
    Scene(
        "base désactivée dans un pooler",
        {series("pgbouncer_databases_disabled", instance="pgbouncer1", name="app"): "1"},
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
            up("depot", "backup1", "remote"): "0",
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
        "archivage à jour",
        {series("citadelle_archive_lsn_bytes", instance="backup1"): str(5 * GIB)},
    ),
    Scene(
        "archivage trop lent",
        {series("citadelle_archive_lsn_bytes", instance="backup1"): "0+1000000x150"},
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
        {series("node_textfile_mtime_seconds", file="measures.prom"): "-90000"},
        ("SauvegardeEnRetard",),
    ),
    Scene(
        "jamais essayé",
        {series("citadelle_repository_created_timestamp_seconds", instance="backup1"): "-3000000"},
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
        {series("node_textfile_mtime_seconds", file="/backup/main/dumps.prom"): "-90000"},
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
    Scene("slot déclaré et présent", PRIMARY_ANSWERS | logical("pg1")),
    Scene("slot déclaré et absent", PRIMARY_ANSWERS, ("SlotLogiquePerdu",)),
    # No stale marker ends the series, so its last sample is returned until the end of the scene.
    Scene(
        "slot disparu pendant un redémarrage de Prometheus",
        PRIMARY_ANSWERS | logical("pg1", idle="0x90 _x60"),
        ("SlotLogiquePerdu",),
    ),
    Scene(
        "vieux multixact", {AGE.replace("frozenxid", "minmxid"): "1500000000"}, ("MultixactsAges",)
    ),
    Scene(
        "failover imprévu",
        {series("citadelle_failover_last_timestamp_seconds", instance="pg2"): "_x110 550x40"},
        ("FailoverImprevu",),
    ),
    Scene("vieille transaction", {AGE: "1500000000"}, ("TransactionsAgees",)),
    Scene(
        "disque plein",
        {series("node_filesystem_avail_bytes", instance="pg1"): "3"},
        ("DisquePresquePlein",),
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
        {series("alertmanager_notifications_failed_total", integration="email"): "0+1x150"},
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
