# shellcheck shell=dash
# This runs after survey_facts.sh, which sets $service and $engine. It follows sysctl.d(5): files are
# sorted by name, /etc wins for a given name, and sysctl(8) then reads /etc/sysctl.conf.
: "${modules:?}" "${iptables_modules:?}" "${podman_modules:?}" "${merged_modules:?}"
folders='/etc/sysctl.d /run/sysctl.d /usr/local/lib/sysctl.d /usr/lib/sysctl.d'
# shellcheck disable=SC2010,SC2086  # the names in several folders, without their paths
{ ls $folders 2>/dev/null | grep '\.conf$' | sort -u | while read -r name; do
    for folder in $folders; do [ ! -e "$folder/$name" ] || { echo "$folder/$name"; break; }; done
  done; echo /etc/sysctl.conf; } | while read -r file; do
  grep -sHnE '^\s*-?net.ipv4.(ip_forward|conf.all.forwarding)\s*=' "$file" | sed 's/^/sysctl=/'
done
find /etc/sysctl.conf /etc/sysctl.d /etc/modprobe.d ! -readable -printf 'unread=%p\n' 2>/dev/null
sed 's/^/modules_disabled=/' /proc/sys/kernel/modules_disabled 2>/dev/null
! systemctl -q is-active fapolicyd 2>/dev/null || echo fapolicyd=1
kernel=/lib/modules/$(uname -r)
case ${engine-}:$kernel in
  podman:*.el9*) modules="$modules $podman_modules $iptables_modules" ;;
  podman:*) modules="$modules $podman_modules" ;;
  *) modules="$modules $iptables_modules" ;;
esac
for module in $merged_modules; do
  ! grep -qs "/$module.ko" "$kernel/modules.dep" || modules="$modules $module"
done
# Under this policy, which is RHEL 9's, the kernel loads no module at a container's request.
grep -qs 1 /sys/fs/selinux/enforce &&
  grep -qs ^0 /sys/fs/selinux/booleans/domain_kernel_load_modules && for module in $modules; do
  grep -qsx "$module" /etc/modules-load.d/citadelle.conf || echo "boot_modules=$module"
done
[ ! -r "$kernel/modules.dep" ] || for module in $modules; do
  case $module$kernel in xt_MASQUERADE*/4.*) module=ipt_MASQUERADE ;; esac
  grep -sHnE "^\s*install\s+$module\s+\S*(false|true)" /etc/modprobe.d/* | sed 's/^/banned=/'
  [ -d "/sys/module/$module" ] || grep -qs "/$module.ko" "$kernel/modules.builtin" && continue
  echo "unloaded=$module"
  modinfo "$module" >/dev/null 2>&1 || echo "absent=$module"
done
if [ -d /run/systemd/system ]; then for unit in ${service-} citadelle-noeuds citadelle-reseau; do
  systemctl -q is-enabled "$unit" 2>/dev/null && systemctl -q is-active "$unit" ||
    echo "unit=$unit"
done; fi
[ ! -e /run/citadelle-reseau/regles-perdues ] || echo rules=lost
