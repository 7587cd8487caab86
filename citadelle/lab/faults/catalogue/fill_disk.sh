#!/bin/sh
# Fill the file system of the file $1. fallocate takes all but 16 MiB at once, without writing.
set -eu
mkdir -p "${1%/*}"
: >"$1"
most=$(($(stat --file-system --format='%a * %S' "$1") - 16777216))
if [ "$most" -gt 0 ]; then
  fallocate --length "$most" "$1"
fi
# This copy only ends when the disk is full.
! cat /dev/zero >>"$1" 2>/dev/null
