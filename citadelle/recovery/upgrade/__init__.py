"""Major upgrades of PostgreSQL with pg_upgrade, their rehearsal and their rollback."""
