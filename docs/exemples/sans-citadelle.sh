#!/bin/sh
# Ouvre un dépôt de sauvegardes avec pgBackRest et PostgreSQL seuls (docs/restauration.md).
#
#     sans-citadelle.sh DÉPÔT DOSSIER_VIDE SAUVEGARDE TIMELINE < FICHIER_DE_BACKUP_KEY
set -eu
export PGDATA="$2" PGBACKREST_REPO1_PATH="$1" PGBACKREST_REPO1_CIPHER_TYPE=aes-256-cbc
PGBACKREST_REPO1_CIPHER_PASS=$(cat)
export PGBACKREST_REPO1_CIPHER_PASS
# Chaque clé a sa stanza : c'est le dossier qui contient la sauvegarde.
stanza=$(basename "$(dirname "$1"/backup/main*/"$3")")
pgbackrest --stanza="$stanza" --pg1-path="$PGDATA" --log-level-file=off \
  --set="$3" --target-timeline="$4" restore
# Les réglages sauvegardés nomment les fichiers et le module de Citadelle. Avec ceux-ci, seul le
# compte qui lance ce script entre, une fois le rejeu fini.
chmod 0700 "$PGDATA"
sed -i -n '/^max_\(prepared\|locks_per\|replication\)/p' "$PGDATA/postgresql.conf"
cat >> "$PGDATA/postgresql.conf" <<FIN
listen_addresses = ''
unix_socket_directories = '$PGDATA'
hot_standby = off
FIN
echo 'local all all trust' > "$PGDATA/pg_hba.conf"
pg_ctl --log="$PGDATA/ouverture.log" start
until pg_isready --quiet --host="$PGDATA"; do
  pg_ctl status > /dev/null || { tail "$PGDATA/ouverture.log" >&2; exit 1; }
  sleep 1
done
