# shellcheck shell=dash
# Any account may send a datagram to the discard port. That triggers an ARP request, which a host
# answers whatever its firewall. A stale entry takes 8 s to fail. /dev/udp needs bash.
: "${address:?}"
for _ in $(seq 30); do
  bash -c "echo > /dev/udp/$address/9" 2>/dev/null
  sleep 0.4
  said=$(ip neighbour show to "$address")
  case $said in *REACHABLE*|*PERMANENT*|*FAILED*) break ;; esac
done
echo "$said"
