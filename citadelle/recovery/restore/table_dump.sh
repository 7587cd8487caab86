# shellcheck shell=sh
# Prints the SQL that creates and fills a table. The first argument lists the entries to leave out,
# one a line, and the others are pg_dump's. table_replace.sql defines the procedure.
set -eu
left_out=$1
shift
folder=$(mktemp -d)
trap 'rm -r "$folder"' EXIT
pg_dump --format=custom --schema-only --file="$folder/schema" "$@"
pg_restore --list --file="$folder/entries" "$folder/schema"
if [ -n "$left_out" ]; then
    LC_ALL=C grep --invert-match --fixed-strings -e "$left_out" "$folder/entries" > "$folder/kept"
    mv "$folder/kept" "$folder/entries"
fi
pg_restore --section=pre-data --use-list="$folder/entries" --file=- "$folder/schema"
echo 'CALL pg_temp.truncate_for_consumers();'
pg_dump --section=data "$@"
pg_restore --section=post-data --use-list="$folder/entries" --file=- "$folder/schema"
