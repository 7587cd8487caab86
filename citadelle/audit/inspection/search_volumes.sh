# shellcheck shell=dash
# Prints each match of the strings on standard input, then the unreadable files and empty volumes.
: "${witness:?}"
cat > "$witness/aiguilles"
# xargs exits with 123 when grep finds nothing; with any other error, files were left unread.
find . -type f \( -path './data-etcd*' -o -size -65537k \) -print0 |
  xargs -0 grep -s -a -o -F -H -Z -f "$witness/aiguilles" || [ $? = 123 ] || exit 1
find . -type f ! -readable -printf '%p\0\n'
find . -mindepth 1 -maxdepth 1 -type d -empty -printf '%p\0\n'
