# shellcheck shell=dash
# This prints the machine's routes, and the hosts that it must keep reaching.
PATH=$PATH:/usr/sbin:/sbin
{ ip -o -4 route show table all 2>/dev/null || echo; } |
  sed 's/^./route=&/; s/^$/unread=ses routes (installez iproute2)/'
cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null |
  sed -n 's/^nameserver\s*\([0-9.]*\)\s*$/resolver=\1/p'
[ -z "${SSH_CLIENT:-}" ] || echo "client=${SSH_CLIENT%% *}"
