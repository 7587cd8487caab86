# shellcheck shell=dash
# Rename $1 to $2, in a folder of a journal that only the journal's owner can read. If $2 exists, an
# interrupted command has already put the same files there.
set -eu
folder=${2%/*}
[ ! -L "$folder" ]
[ -d "$folder" ] || mkdir -m 700 "$folder"
chown -h --reference="${folder%/*}" "$folder"
[ -e "$2" ] || mv -T "$1" "$2"
sync -f "$2"
