# shellcheck shell=dash
# This prints "address size" for each address that answers a small ping but silently drops the
# largest packet that a pod would send. An address that answers no ping is printed alone.
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin
while read -r address; do
  { card=$(ip -o route get "$address" | sed 's/.* dev \([^ ]*\).*/\1/')
    mtu=$(cat "/sys/class/net/$card/mtu"); [ "$mtu" -le 1500 ] || mtu=1500
    ping -c1 -w2 "$address" >/dev/null || { echo "$address"; exit; }
      case $(ping -c1 -w3 -Mdo -s$((mtu - 28)) "$address" 2>&1) in
        *"bytes from"*|*mtu*|*"too long"*) ;; *" 0 received"*) echo "$address $mtu" ;; esac; } &
done 2>/dev/null
wait
