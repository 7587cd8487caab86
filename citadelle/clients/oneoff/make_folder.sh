# shellcheck shell=dash
# $1 is the cluster's folder, which host accounts cannot read. $2 is the volume's folder, and $3 to
# $6 are its owner, group, mode and SELinux label. Files on NFS cannot be relabelled, and the policy
# lets containers use them as they are (virt_use_nfs).
set -eu
install -d -m 700 "$1"
[ -d "$2" ] || install -d -o "$3" -g "$4" -m "$5" "$2"
[ -z "$6" ] || case $(stat -c %C "$2") in "$6" | *:nfs_t:*) ;; *) chcon -RPh "$6" "$2" ;; esac
sync -f .
