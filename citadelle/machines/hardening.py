"""Detect the hardening settings that break pods on a server, and say how to fix each one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

Facts = Mapping[str, Sequence[str]]

# These are the kernel modules of Docker, followed by those of the pods' packet filters.
MODULES = (
    "overlay bridge veth nf_nat nft_compat nft_chain_nat xt_addrtype xt_conntrack xt_MASQUERADE "
    "xt_nat xt_tcpudp nft_connlimit nft_ct nft_limit nft_log nfnetlink_log nft_masq nft_nat "
    "nft_reject_inet"
)
# This runs after FACTS_SCRIPT, which sets $service. It follows sysctl.d(5): files are sorted by
# name, /etc wins for a given name, and sysctl(8) then reads /etc/sysctl.conf.
HARDENING_SCRIPT = rf"""
folders='/etc/sysctl.d /run/sysctl.d /usr/local/lib/sysctl.d /usr/lib/sysctl.d'
{{ ls $folders 2>/dev/null | grep '\.conf$' | sort -u | while read -r name; do
    for folder in $folders; do [ ! -e "$folder/$name" ] || {{ echo "$folder/$name"; break; }}; done
  done; echo /etc/sysctl.conf; }} | while read -r file; do
  grep -sHnE '^\s*-?net.ipv4.(ip_forward|conf.all.forwarding)\s*=' "$file" | sed 's/^/sysctl=/'
done
find /etc/sysctl.conf /etc/sysctl.d /etc/modprobe.d ! -readable -printf 'unread=%p\n' 2>/dev/null
sed 's/^/modules_disabled=/' /proc/sys/kernel/modules_disabled 2>/dev/null
kernel=/lib/modules/$(uname -r)
[ ! -r "$kernel/modules.dep" ] || for module in {MODULES}; do
  case $module$kernel in xt_MASQUERADE*/4.*) module=ipt_MASQUERADE ;; esac
  grep -sHnE "^\s*install\s+$module\s+\S*(false|true)" /etc/modprobe.d/* | sed 's/^/banned=/'
  [ -d /sys/module/$module ] || grep -qs "/$module.ko" "$kernel/modules.builtin" && continue
  echo "unloaded=$module"
  modinfo $module >/dev/null 2>&1 || echo "absent=$module"
done
if [ -d /run/systemd/system ]; then for unit in $service citadelle-noeuds citadelle-reseau; do
  systemctl -q is-enabled $unit 2>/dev/null && systemctl -q is-active $unit || echo "unit=$unit"
done; fi
[ ! -e /run/citadelle-reseau/regles-perdues ] || echo rules=lost
"""


def hardening_blockers(facts: Facts, *, remaps: bool = False) -> Iterator[str]:
    """Yield, in French, the hardening settings that would keep any pod from working."""
    if remaps:
        yield (
            "Docker décale les comptes, ce qui ferme aux nœuds les disques et le réseau de la "
            "machine : ôtez « userns-remap » de /etc/docker/daemon.json, puis redémarrez Docker"
        )
    if absent := facts.get("absent"):
        yield (
            f"modules absents du noyau ({', '.join(absent)}) : installez kernel-modules-extra "
            "(RHEL) ou linux-modules-extra (Ubuntu)"
        )
    for line in facts.get("banned", ()):
        yield f"{_quoted(line)} interdit un module nécessaire : ôtez cette ligne"
    if "1" in facts.get("modules_disabled", ()) and facts.get("unloaded"):
        yield (
            f"kernel.modules_disabled = 1, et il manque {', '.join(facts['unloaded'])} : écrivez "
            f"dans /etc/modules-load.d/citadelle.conf, un par ligne, « {MODULES} », puis redémarrez"
        )


def network_problems(facts: Facts) -> Iterator[str]:
    """Yield, in French, why a running engine's pods are now cut off from the other machines."""
    if "0" in facts.get("forwards", ()):
        yield "net.ipv4.ip_forward = 0 : « sudo sysctl net.ipv4.ip_forward=1 »"
    if "rules" in facts and facts.get("engine", [""])[0] == "Podman":
        yield "les règles de pare-feu de Podman manquent : « journalctl -u citadelle-reseau »"
    elif "rules" in facts:
        yield (
            "les règles de pare-feu de Docker manquent : « sudo systemctl restart docker » (et "
            'pas de « "iptables": false » dans /etc/docker/daemon.json)'
        )


def latent_problems(facts: Facts) -> Iterator[str]:
    """Yield, in French, what works now but would break after a reboot or a hardening job."""
    for line in facts.get("sysctl", ())[-1:]:
        if line.rpartition("=")[2].strip() == "0":
            yield (
                f"{_quoted(line)} coupe les pods à chaque « sysctl --system » : remplacez cette "
                "ligne par « net.ipv4.ip_forward = 1 »"
            )
    if units := facts.get("unit"):
        yield f"arrêté, ou absent du démarrage : {', '.join(units)} (« invoke machines.prepare »)"


def _quoted(found: str) -> str:
    file, number, text = found.split(":", 2)
    return f"{file}, ligne {number} (« {text.strip()} »)"
