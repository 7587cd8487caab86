# shellcheck shell=dash
# This uses only standard tools, and prints one name=value line per fact, address or port.
: "${podman_unit:?}" "${podman_socket:?}" "${docker_socket:?}"
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin LC_ALL=C
export PATH LC_ALL
if [ -e "$podman_unit" ]; then
  service=podman-citadelle.socket socket="$podman_socket" default=/var/lib/containers
  disk=$(podman --url "unix://$socket" info --format '{{.Store.VolumePath}}' 2>/dev/null) || disk=
  echo engine=Podman
else
  # shellcheck disable=SC2034  # survey_hardening.sh reads $service
  service=docker socket="$docker_socket" default=/var/lib/docker
  disk=$(docker info --format '{{.DockerRootDir}}' 2>/dev/null)
fi
[ -z "$disk" ] || echo answers=1
disk=${disk:-$default}
echo "storage=$disk"
while [ ! -d "$disk" ]; do disk=$(dirname "$disk"); done
df -Pk "$disk" | sed -n '2s/^.* \([0-9][0-9]*\)  *[0-9]*% .*$/disk=\1/p'
sed -n 's/^MemAvailable: *\([0-9]*\) kB$/memory=\1/p' /proc/meminfo
df -Pk "$disk" | sed -n '2s/^[^ ]*  *\([0-9][0-9]*\) .*$/disk_total=\1/p'
sed -n 's/^MemTotal: *\([0-9]*\) kB$/memory_total=\1/p' /proc/meminfo
nproc | sed 's/^/processors=/'
sed 's/^/forwards=/' /proc/sys/net/ipv4/ip_forward
ip -o -4 address | sed 's|^.* inet \([0-9.]*\).*$|address=\1|'
listening=' *[0-9]*: [0-9A-F]*:\([0-9A-F]*\) [0-9A-F]*:[0-9A-F]* 0A .*'
cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | sed -n "s/^$listening$/port=\1/p"
command -v dockerd | sed 's/.*/engine=Docker/'
command -v podman | sed 's/.*/engine=Podman/'
# machines.prepare makes the same choice, and survey_hardening.sh reads it.
if [ -e "$podman_unit" ] || { command -v podman && ! command -v dockerd; } >/dev/null; then
  # shellcheck disable=SC2034
  engine=podman
fi
if [ -S "$socket" ] && [ ! -w "$socket" ]; then echo "closed=$(id -un)"; fi
[ ! -x /usr/sbin/nft ] || echo nft=1
