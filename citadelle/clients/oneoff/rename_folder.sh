# shellcheck shell=dash
# Rename $1 to $2, unless that is already done. A folder that contains a file is never replaced.
set -eu
if [ -e "$1" ]; then
  [ "$(realpath "$1")" = "/disk/$1" ]
  [ ! -e "$2" ] || find "$2" -depth -type d -empty -delete
  mv -T "$1" "$2"
fi
sync -f "$2"
