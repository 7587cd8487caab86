#!/usr/bin/env bash
# Installe sur la machine de l'opérateur ce qui sert hors des conteneurs.
#
#   sans option   outils de diagnostic : psql, etcdctl, patronictl, openssl, curl, jq, tcpdump, socat
#   --engine      Docker Engine, Compose v2 et, sur la famille Debian, mmdebstrap ; démarre le démon
#   --server      Docker Engine seul : pour un serveur que l'exploitant conduit par SSH ; et les unités
#                 systemd de scripts/server, qui y arrêtent et relancent les nœuds, et les modules du noyau
#
# Ces deux options prennent Podman là où il est sans Docker Engine ; --podman ou --docker en décide.
#
# Familles : Debian et Ubuntu (apt) ; RHEL, Rocky, Alma 8 à 10 et Fedora (dnf).
# Une seconde exécution n'a rien à faire. Aucun dépôt n'est ajouté : seuls ceux que la machine
# connaît déjà sont utilisés. patronictl vient de l'index de pip, aux hachages du projet.
set -euo pipefail

PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"  # dockerd, iptables, tcpdump : absents de certains PATH
export DEBIAN_FRONTEND=noninteractive

ROOT="$(dirname "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")")"
readonly ROOT
# Ni programme, ni module de Python, ni dossier temporaire que d'autres pourraient avoir préparés.
unset PYTHONHOME PYTHONPATH TMPDIR
cd /

readonly PATRONI_LOCK="$ROOT/docker/patroni/requirements.lock"
# Ce qui construit les deux paquets sans roue du verrou : sans lui, pip prendrait le dernier paru.
readonly SETUPTOOLS='setuptools==84.2.1 --hash=sha256:ca140b45d5325a9478f880e351484f62fef15f336462e449ca0c03c873d589c2'
readonly PLUGIN=/usr/local/lib/docker/cli-plugins/docker-compose
readonly REVIVE=/opt/citadelle/relance
# Y seul qui conduit Docker retient « un exploitant à la fois » (citadelle/clients/ssh/operator_lock.py).
readonly OPERATORS=/opt/citadelle/conduite
readonly REVIVE_UNIT=/etc/systemd/system/citadelle-relance.service
readonly SERVER_FILES="$ROOT/scripts/server" UNITS=(citadelle-reseau citadelle-noeuds)
readonly SYSTEMD=/etc/systemd/system MODULES=/etc/modules-load.d/citadelle.conf
# Une machine qui a cette unité est une machine Podman (citadelle/clients/ssh/tunnel.py).
readonly PODMAN_UNIT=podman-citadelle.socket PODMAN_HOST=unix:///run/podman-citadelle.sock
readonly PODMAN_OLDEST=5.4 BRIDGES=ctd+
readonly ENGINE_LOG=/var/log/citadelle-dockerd.log
readonly ENGINE_DEADLINE=120  # secondes ; après une coupure, le démon relève d'abord chaque conteneur
readonly ANSWER_TIMEOUT=20    # secondes pour une réponse d'un démon, même chargé
readonly LISTS_MAX_AGE=1440   # minutes : au-delà, les versions listées ont pu quitter le miroir

# outil | usage | paquet Debian et Ubuntu | paquet RHEL et Fedora
readonly DIAGNOSTIC_TOOLS="psql|requêtes SQL, état de la réplication|postgresql-client|postgresql
etcdctl|quorum, membres et clés d'etcd|etcd-client|etcd
patronictl|état du cluster, bascules|python3-venv + pip (verrou)|python3 >= 3.11 + pip (verrou)
openssl|certificats et poignées de main TLS|openssl|openssl
curl|API REST de Patroni, pages HAProxy|curl|curl
jq|lecture des réponses JSON|jq|jq
tcpdump|preuve du chiffrement sur le réseau|tcpdump|tcpdump
socat|connexions et sockets brutes|socat|socat"
readonly ENGINE_TOOLS='dockerd|moteur de conteneurs|docker.io|moby-engine (Fedora) ou docker-ce
docker|client du moteur|docker.io, docker-cli (Debian 13+)|docker-cli (Fedora) ou docker-ce-cli
compose|docker compose, version 2|docker-compose (trixie), docker-compose-v2|docker-compose (Fedora) ou docker-compose-plugin
mmdebstrap|image de base sans registre|mmdebstrap|sans objet
iptables|réseaux des conteneurs|iptables|iptables
ca-certificates|autorités des téléchargements HTTPS|ca-certificates|ca-certificates'
readonly PODMAN_TOOLS='podman|moteur de conteneurs|podman|podman
aardvark-dns|DNS des conteneurs|aardvark-dns|aardvark-dns
catatonit|processus 1 des tâches ponctuelles|catatonit|podman
nft|filtre des ponts|nftables|nftables'

say() { printf '%s\n' "$*"; }
warn() { printf 'install_local_tools : %s\n' "$*" >&2; }
die() { local code=$1; shift; warn "$*"; exit "$code"; }
have() { command -v "$1" >/dev/null 2>&1; }

usage() {
    cat <<'HELP'
Usage : scripts/install_local_tools.sh [OPTIONS]

Sans option : installe les outils de diagnostic (psql, etcdctl, patronictl, openssl, curl, jq,
tcpdump, socat). Annonce ce qui sera fait avant de le faire ; ne refait rien.

  --engine     Docker Engine, Compose v2 et mmdebstrap au lieu des outils ; démarre le démon
  --server     Docker Engine seul, pour un serveur du cluster ; démarre le démon, et installe ce qui
               y arrête et relance les nœuds lors d'un redémarrage de la machine
  --podman     avec l'une des deux : Podman pour moteur (par défaut là où il est sans Docker Engine)
  --docker     avec l'une des deux : Docker Engine, même si Podman est là
  --list       les outils, leur usage et le paquet de chaque famille
  --check      ce qui est présent et en quelle version ; code 1 s'il manque quelque chose
  --dry-run    ce qui serait fait, sans le faire
  -y, --yes    ne demande pas de confirmation
  -h, --help   cette aide

--list, --check et --dry-run se combinent avec --engine et ne demandent pas d'être root.
Codes : 0 réussi, 1 échec ou manque, 2 option inconnue, droits ou distribution.
HELP
}

# --- Ce que la machine est -----------------------------------------------------------------------

# shellcheck source=/dev/null  # le fichier est celui de la machine
os_release() { (. /etc/os-release && printf '%s' "${!1:-}") 2>/dev/null || true; }

detect_family() {
    DISTRO=$(os_release ID)
    RELEASE=$(os_release VERSION_ID)
    case " $DISTRO $(os_release ID_LIKE) " in
        *' ubuntu '*) FAMILY=apt DISTRO=ubuntu ;;
        *' debian '*) FAMILY=apt DISTRO=debian ;;
        *' fedora '* | *' rhel '*) FAMILY=dnf ;;
        *) FAMILY=unknown ;;
    esac
    readonly FAMILY DISTRO RELEASE
}

# Debian 12 et avant ne fournissent que Compose v1 ; sans VERSION_ID, c'est testing ou sid.
old_debian() { [[ $DISTRO == debian && -n $RELEASE && ${RELEASE%%.*} -le 12 ]]; }

usable_python() {
    local candidate
    for candidate in python3.14 python3.13 python3.12 python3.11 python3; do
        if "$candidate" -c \
            'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
            command -v "$candidate"
            return
        fi
    done
    return 1
}

engine_alive() {
    local ask=(docker version)
    [[ $ENGINE == docker ]] || ask=(podman --url "$PODMAN_HOST" version)
    timeout "$ANSWER_TIMEOUT" "${ask[@]}" >/dev/null 2>&1
}

detect_engine() {
    if [[ -e $SYSTEMD/$PODMAN_UNIT ]] || { have podman && ! have dockerd; }; then echo podman; else echo docker; fi
}

# --- Ce qui est là -------------------------------------------------------------------------------

if [[ $EUID -eq 0 ]]; then
    readonly PATRONICTL_HOME=/opt/citadelle/patronictl PATRONICTL_LINK=/usr/local/bin/patronictl
else
    readonly PATRONICTL_HOME="$HOME/.local/share/citadelle/patronictl"
    readonly PATRONICTL_LINK="$HOME/.local/bin/patronictl"
fi

patronictl_stamp() { sha256sum <"$PATRONI_LOCK"; }

patronictl_ready() {
    local stamp="$PATRONICTL_HOME/.lock-sha256"
    if [[ -d $PATRONICTL_HOME ]]; then
        [[ -x $PATRONICTL_LINK && -f $stamp && "$(<"$stamp")" == "$(patronictl_stamp)" ]]
    else
        have patronictl
    fi
}

present() {
    # Compose et la construction des images restent chez l'exploitant.
    [[ $SERVER == 1 && $1 == @(compose|mmdebstrap) ]] && return
    case $1 in
        compose) docker compose version >/dev/null 2>&1 ;;
        ca-certificates) [[ -s /etc/ssl/certs/ca-certificates.crt || -s /etc/pki/tls/certs/ca-bundle.crt ||
            -d /etc/pki/ca-trust/extracted/pem ]] ;;
        mmdebstrap) [[ $FAMILY != apt || -n ${CITADELLE_BUNDLE:-} ]] || have mmdebstrap ;;
        patronictl) patronictl_ready ;;
        aardvark-dns | catatonit) have "$1" || compgen -G "/usr/lib*/podman/$1" >/dev/null ;;
        *) have "$1" ;;
    esac
}

version_of() {
    local text=
    case $1 in
        compose) text=$(docker compose version --short) ;;
        etcdctl) text=$(etcdctl version) ;;
        patronictl) text=$({ [[ -x $PATRONICTL_LINK ]] && "$PATRONICTL_LINK" version; } ||
            patronictl version) ;;
        openssl) text=$(openssl version) ;;
        socat) text=$(socat -V | sed -n 's/^socat version \([^ ]*\).*/\1/p') ;;
        ca-certificates | aardvark-dns | catatonit) text=présent ;;
        mmdebstrap) text=$(have mmdebstrap && mmdebstrap --version || echo 'sans objet') ;;
        *) text=$("$1" --version 2>&1) ;;
    esac 2>/dev/null || true
    text=${text%%$'\n'*}
    printf '%s' "${text:0:60}"
}

# --- Tableaux ------------------------------------------------------------------------------------

# La largeur de printf se compte en octets : les octets de suite d'UTF-8 n'occupent pas de colonne.
cell() {
    local width=$1 text=$2 LC_ALL=C
    local columns=${text//[$'\x80'-$'\xbf']/}
    printf '%s%*s' "$text" $((width > ${#columns} ? width - ${#columns} : 1)) ''
}

print_list() {
    local tool purpose apt dnf
    while IFS='|' read -r tool purpose apt dnf; do
        cell 17 "$tool"; cell 40 "$purpose"; cell 44 "$apt"; say "$dnf"
    done <<<"OUTIL|USAGE|DEBIAN ET UBUNTU|RHEL ET FEDORA"$'\n'"$TOOLS"
}

print_check() {
    local tool missing=0
    while IFS='|' read -r tool _; do
        cell 17 "$tool"
        if present "$tool"; then say "$(version_of "$tool")"; else say MANQUE; missing=1; fi
    done <<<"$TOOLS"
    if [[ $SET == engine ]]; then
        cell 17 démon
        if engine_alive; then say "répond"; else say "NE RÉPOND PAS"; missing=1; fi
    fi
    return "$missing"
}

# --- Plan : ce qui manque, et d'où cela viendra --------------------------------------------------

PACKAGES=() STEPS=() NOTES=()
readonly STEP_COMPOSE='Compose v2, pris du paquet docker-compose de Debian 13 (trixie)'
readonly STEP_START='démarrage du démon Docker'
readonly STEP_REVIVE="$REVIVE : relance ce que Docker n'a pas su relancer"
readonly STEP_ENABLE='Docker lancé à chaque démarrage de la machine'
readonly STEP_UNITS="unités citadelle-noeuds (arrêt ordonné et relance des nœuds) et citadelle-reseau
    (remet net.ipv4.ip_forward à 1 et les règles du moteur, si on les défait)"
readonly STEP_PODMAN="$PODMAN_UNIT : l'API de Podman, pour le groupe docker (autant que root) ; avec
    firewalld, les ponts du cluster ($BRIDGES) dans sa zone trusted"
readonly STEP_MODULES="modules du noyau chargés maintenant, et à chaque démarrage ($MODULES)"
readonly STEP_LEAVE_PODMAN="retrait de $PODMAN_UNIT : Docker Engine devient le moteur"
readonly STEP_PATRONICTL="patronictl dans $PATRONICTL_HOME (verrou docker/patroni/requirements.lock)"

plan_patronictl() {
    STEPS+=("$STEP_PATRONICTL")
    usable_python >/dev/null && return
    case $FAMILY-${RELEASE%%.*} in
        apt-*) PACKAGES+=(python3 python3-venv) ;;
        dnf-8 | dnf-9) PACKAGES+=(python3.12) ;;  # python3 y est en 3.6 et 3.9
        dnf-*) PACKAGES+=(python3) ;;
    esac
}

plan_etcdctl() {
    if [[ $FAMILY == apt ]]; then
        PACKAGES+=(etcd-client)
    elif dnf_offers etcd; then
        PACKAGES+=(etcd)
    else
        NOTES+=("etcdctl : absent des dépôts configurés (paquet etcd de PGDG-extras) ; il reste" \
            "         utilisable dans les conteneurs etcd.")
    fi
}

dnf_offers() { dnf -q list --available "$@" >/dev/null 2>&1; }

plan_diagnostics() {
    local tool apt dnf
    while IFS='|' read -r tool _ apt dnf; do
        present "$tool" && continue
        case $tool in
            patronictl) plan_patronictl ;;
            etcdctl) plan_etcdctl ;;
            *) if [[ $FAMILY == apt ]]; then PACKAGES+=("$apt"); else PACKAGES+=("$dnf"); fi ;;
        esac
    done <<<"$TOOLS"
}

plan_engine_apt() {
    [[ $ENGINE == podman ]] || have dockerd || PACKAGES+=(docker.io)
    if ! have docker && [[ $DISTRO == debian ]] && ! old_debian; then
        PACKAGES+=(docker-cli)  # séparé de docker.io depuis Debian 13
    fi
    present iptables || PACKAGES+=(iptables)
    present ca-certificates || PACKAGES+=(ca-certificates)
    present mmdebstrap || PACKAGES+=(mmdebstrap uidmap)  # uidmap : pour s'en servir sans root
    # Sans apparmor_parser, Docker lance les conteneurs sans profil et ne le dit pas.
    [[ -d /sys/kernel/security/apparmor ]] && ! have apparmor_parser && PACKAGES+=(apparmor)
    present compose && return
    if [[ $DISTRO == ubuntu ]]; then
        PACKAGES+=(docker-compose-v2)
    elif old_debian; then
        STEPS+=("$STEP_COMPOSE")
    else
        PACKAGES+=(docker-compose)
    fi
}

# Le noyau qui tourne, puis ceux qui peuvent lui succéder au prochain démarrage.
current_and_newer_kernels() {
    local index
    for index in /lib/modules/*/modules.dep; do basename "${index%/*}"; done |
        sort -V | awk -v running="$(uname -r)" '$0 == running { reached = 1 } reached'
}

# EL 10 range les modules d'iptables dans un paquet propre à chaque noyau, dont Docker ne dépend pas.
plan_extra_modules() {
    local kernel package
    for kernel in $(current_and_newer_kernels); do
        ! grep -qs /xt_addrtype.ko "/lib/modules/$kernel"/modules.{dep,builtin} || continue
        package=kernel-modules-extra-$kernel
        [[ $kernel != *+* ]] || package=kernel-${kernel#*+}-modules-extra-${kernel%+*}  # +64k, +rt
        dnf_offers "$package" ||
            die 2 "Docker demande $package, qu'aucun dépôt configuré ne fournit. Prenez-le là d'où" \
                "vient ce noyau, ou installez le dernier noyau avec son kernel-modules-extra et" \
                "redémarrez ; relancez ensuite."
        PACKAGES+=("$package")
    done
}

plan_engine_dnf() {
    local wanted=()
    plan_extra_modules
    present iptables || PACKAGES+=(iptables)
    present ca-certificates || PACKAGES+=(ca-certificates)
    have dockerd && have docker && present compose && return
    if dnf_offers docker-ce || dnf_offers docker-compose-plugin; then
        wanted=(docker-ce docker-ce-cli containerd.io docker-compose-plugin)
    elif dnf_offers moby-engine; then
        wanted=(moby-engine docker-cli docker-compose)
    else
        die 2 "aucun dépôt configuré ne fournit Docker : ajoutez le dépôt officiel de Docker" \
            "(docker-ce, docker-ce-cli, containerd.io, docker-compose-plugin), puis relancez."
    fi
    PACKAGES+=("${wanted[@]}")
}

plan_podman() {
    local tool package
    [[ -d /run/systemd/system ]] || die 2 "Podman demande systemd : santé et relance des conteneurs."
    [[ -d $SERVER_FILES ]] || die 2 "copiez tout le dossier scripts, puis relancez."
    ! have podman || require_recent_podman
    while IFS='|' read -r tool _ package _; do
        # Le podman de RHEL apporte catatonit, dont EL 9 n'a le paquet que dans son dépôt CRB.
        [[ $FAMILY-$tool != dnf-catatonit ]] || continue
        present "$tool" || PACKAGES+=("$package")
    done <<<"$PODMAN_TOOLS"
    if [[ $SERVER == 1 ]]; then plan_relay; else plan_client; fi
    podman_ready || STEPS+=("$STEP_PODMAN")
    units_ready || STEPS+=("$STEP_UNITS")
    modules_ready || STEPS+=("$STEP_MODULES")
}

require_recent_podman() {
    local version
    version=$(podman --version)
    printf '%s\n' "$PODMAN_OLDEST" "${version##* }" | sort -VC ||
        die 2 "Podman ${version##* } : $PODMAN_OLDEST au moins. Mettez-le à jour, ou prenez Docker" \
            "(--docker, ou « engine: docker » dans machines.yml)."
}

# Le client docker et Compose parlent à l'API de Podman ; il n'y a pas de démon Docker.
plan_client() {
    [[ $(docker --version 2>/dev/null) != *podman* ]] ||
        die 2 "le paquet podman-docker prend la place du client docker : retirez-le, puis relancez."
    if [[ $FAMILY == apt ]]; then
        plan_engine_apt
    elif present compose; then
        return
    elif dnf_offers docker-compose-plugin; then
        PACKAGES+=(docker-ce-cli docker-compose-plugin)
    elif dnf_offers docker-cli; then
        PACKAGES+=(docker-cli docker-compose)
    else
        die 2 "aucun dépôt configuré ne fournit le client docker et Compose (docker-ce-cli," \
            "docker-compose-plugin) : ajoutez celui de Docker, ou apportez ces deux RPM."
    fi
}

# Celui que prend citadelle/clients/ssh/tunnel.py, pour se passer des redirections de sshd.
relay_python() {
    local candidate
    for candidate in python3.13 python3.12 python3.11 python3.9 python3; do
        "$candidate" -c 'import queue, sys; sys.exit(sys.version_info < (3, 9))' 2>/dev/null && return
    done
    return 1
}

plan_relay() {
    relay_python || case $FAMILY-${RELEASE%%.*} in
        dnf-8) PACKAGES+=(python3.12) ;;
        apt-20) PACKAGES+=(python3.9) ;;
        *) PACKAGES+=(python3) ;;
    esac
}

plan_server() {
    plan_relay
    # Le compte peut ne pas être encore du groupe docker.
    systemctl is-active --quiet docker 2>/dev/null || engine_alive || STEPS+=("$STEP_START")
    revive_ready || STEPS+=("$STEP_REVIVE")
    [[ -d /run/systemd/system ]] || return 0
    systemctl is-enabled --quiet docker 2>/dev/null || STEPS+=("$STEP_ENABLE")
    if [[ -d $SERVER_FILES ]]; then
        units_ready || STEPS+=("$STEP_UNITS")
        modules_ready || STEPS+=("$STEP_MODULES")
    else
        NOTES+=("Pas d'arrêt ordonné des nœuds : copiez tout le dossier scripts, puis relancez.")
    fi
}

make_plan() {
    if [[ $FAMILY == unknown ]]; then
        die 2 "distribution non prise en charge. À installer vous-même :" \
            "$(cut -d'|' -f1 <<<"$TOOLS" | paste -sd' ')."
    fi
    if [[ $SET == diagnostics ]]; then plan_diagnostics; return; fi
    if [[ $ENGINE == podman ]]; then plan_podman; return; fi
    [[ ! -e $SYSTEMD/$PODMAN_UNIT ]] || STEPS+=("$STEP_LEAVE_PODMAN")
    "plan_engine_$FAMILY"
    if [[ $SERVER == 1 ]]; then plan_server; else engine_alive || STEPS+=("$STEP_START"); fi
}

print_plan() {
    local line
    for line in "${NOTES[@]}"; do say "$line"; done
    if [[ ${#PACKAGES[@]} -eq 0 && ${#STEPS[@]} -eq 0 ]]; then
        if [[ ${#NOTES[@]} -eq 0 ]]; then say "Rien à faire : tout est là."; else say "Rien d'autre à faire."; fi
        return
    fi
    say "À faire :"
    [[ ${#PACKAGES[@]} -eq 0 ]] || say "  - paquets ($FAMILY) : ${PACKAGES[*]}"
    for line in "${STEPS[@]}"; do say "  - $line"; done
}

needs_root() {
    [[ $SET == engine || ${#PACKAGES[@]} -gt 0 ]] && [[ $EUID -ne 0 ]]
}

confirm() {
    [[ $ASSUME_YES == 1 || ! -t 0 ]] && return
    local answer
    read -r -p "Continuer ? [o/N] " answer
    [[ $answer == [oOyY]* ]] || die 1 "abandon : rien n'a été changé."
}

# --- Paquets -------------------------------------------------------------------------------------

apt_refresh() {
    local lists=/var/lib/apt/lists
    if ! compgen -G "$lists/*_Packages*" >/dev/null ||
        [[ -n $(find "$lists" -maxdepth 0 -mmin +"$LISTS_MAX_AGE") ]]; then
        say "Mise à jour de la liste des paquets…"
        apt-get -qq update
    fi
}

install_packages() {
    [[ ${#PACKAGES[@]} -eq 0 ]] && return
    say "Installation de : ${PACKAGES[*]}…"
    if [[ $FAMILY == apt ]]; then
        apt_refresh
        # Une liste récente mais périmée par une mise à jour du miroir se répare en la relisant.
        apt_install || { apt-get -qq update && apt_install; }
    else
        dnf -q -y install --setopt=install_weak_deps=False "${PACKAGES[@]}"
    fi || die 1 "l'installation des paquets a échoué (messages ci-dessus)."
}

# dpkg raconte chaque paquet sur sa sortie ; ses erreurs, elles, restent visibles.
apt_install() {
    apt-get -qq install -y --no-install-recommends "${PACKAGES[@]}" </dev/null >/dev/null
}

# --- patronictl ----------------------------------------------------------------------------------

pip_pinned() {
    "$PATRONICTL_HOME/bin/python" -m pip install -qq --disable-pip-version-check --require-hashes "$@"
}

install_patronictl() {
    local python
    python=$(usable_python) ||
        die 1 "patronictl demande Python >= 3.11 (avec venv), que cette distribution n'a pas."
    say "Installation de patronictl, chaque paquet vérifié par son hachage…"
    rm -rf "$PATRONICTL_HOME"
    mkdir -p "$(dirname "$PATRONICTL_HOME")" "$(dirname "$PATRONICTL_LINK")"
    "$python" -m venv "$PATRONICTL_HOME"
    { pip_pinned --only-binary :all: --requirement /dev/stdin <<<"$SETUPTOOLS" &&
        pip_pinned --no-build-isolation --use-pep517 --requirement "$PATRONI_LOCK"; } ||
        die 1 "pip a échoué (message ci-dessus) ; patronictl reste utilisable dans les conteneurs."
    ln -sfn "$PATRONICTL_HOME/bin/patronictl" "$PATRONICTL_LINK"
    patronictl_stamp >"$PATRONICTL_HOME/.lock-sha256"  # en dernier : une reprise refait tout
}

# --- Compose v2 sur Debian 12 --------------------------------------------------------------------

debian_mirror() {
    # shellcheck disable=SC2016  # $(REPO_URI) est un champ d'apt
    apt-get indextargets --format '$(REPO_URI)|$(LABEL)' 'Created-By: Packages' |
        sed -n 's/|Debian$//p' | head -n 1
}

# Un état d'apt privé : ni les sources, ni les listes, ni le cache de la machine ne changent.
trixie_apt() {
    local state=$1; shift
    apt-get -qq \
        -o Dir::Etc::sourcelist="$state/trixie.list" -o Dir::Etc::sourceparts=- \
        -o Dir::State::lists="$state/lists" -o Dir::Cache="$state/cache" "$@"
}

# Les étapes sont chaînées : appelée dans une condition, la fonction échappe à « set -e ».
extract_compose() {
    local work=$1 mirror keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    mirror=$(debian_mirror)
    [[ -n $mirror ]] || { apt-get -qq update; mirror=$(debian_mirror); }
    [[ -n $mirror && -r $keyring ]] ||
        die 1 "aucun miroir Debian dans les sources d'apt, ou $keyring absent."
    say "deb [signed-by=$keyring] $mirror trixie main" >"$work/trixie.list"
    mkdir -p "$work/lists/partial" "$work/cache/archives/partial" "$work/deb" "$work/root" &&
        chmod 755 "$work" && chown -R _apt "$work/lists" "$work/cache" "$work/deb" &&
        trixie_apt "$work" update &&
        (cd "$work/deb" && trixie_apt "$work" download docker-compose) &&
        dpkg-deb -x "$work"/deb/docker-compose_*.deb "$work/root" &&
        install -D -m 755 "$(find "$work/root" -path '*/cli-plugins/docker-compose')" "$PLUGIN"
}

install_compose() {
    say "Compose v2 depuis Debian 13…"
    WORK=$(mktemp -d)
    trap 'rm -rf "$WORK"' EXIT
    extract_compose "$WORK" ||
        die 1 "le paquet docker-compose de Debian 13 n'a pas pu être obtenu (messages ci-dessus)."
    docker compose version >/dev/null || { rm -f "$PLUGIN"; die 1 "Compose v2 ne s'exécute pas ici."; }
    say "Compose $(docker compose version --short) installé : $PLUGIN"
}

# --- Démon ---------------------------------------------------------------------------------------

process_is() {
    local file=$1 name=$2 pid
    # Par le lien vers l'exécutable : un processus tué que personne n'a relevé (zombie) garde son
    # nom, pas ce lien.
    [[ -s $file ]] && pid=$(<"$file") && [[ $(readlink "/proc/$pid/exe" 2>/dev/null) == */"$name" ]]
}

drop_stale_pid() {
    local file=$1 name=$2
    [[ -e $file ]] || return 0
    process_is "$file" "$name" && return
    say "Fichier de pid périmé, supprimé : $file"
    rm -f "$file"
}

launch_dockerd() {
    drop_stale_pid /run/docker/containerd/containerd.pid containerd
    drop_stale_pid /var/run/docker.pid dockerd
    process_is /var/run/docker.pid dockerd && return  # il démarre : l'attendre suffit
    # Le verrou de ce script (descripteur 8) ne doit pas survivre dans le démon.
    setsid dockerd >>"$ENGINE_LOG" 2>&1 </dev/null 8>&- &
    DOCKERD_PID=$!
}

daemon_died() { [[ -n ${DOCKERD_PID:-} ]] && ! kill -0 "$DOCKERD_PID" 2>/dev/null; }

engine_log_tail() {
    if [[ -d /run/systemd/system ]]; then
        journalctl -u docker -n 20 --no-pager
    else
        tail -n 20 "$ENGINE_LOG"
    fi
}

wait_for_engine() {
    local start=$SECONDS
    until engine_alive; do
        if ((SECONDS - start > ENGINE_DEADLINE)) || daemon_died; then
            warn "le démon ne répond pas après $((SECONDS - start)) s ; fin de son journal :"
            engine_log_tail >&2 || true
            exit 1
        fi
        sleep 0.5
    done
    say "Le démon répond (Docker Engine $(docker version --format '{{.Server.Version}}'))."
}

start_engine() {
    engine_alive && return
    [[ -z ${DOCKER_HOST:-} ]] || die 1 "DOCKER_HOST=$DOCKER_HOST ne répond pas : ce n'est pas le" \
        "démon de cette machine. Réglez ou retirez DOCKER_HOST, puis relancez."
    say "Démarrage du démon Docker…"
    if [[ -d /run/systemd/system ]]; then
        systemctl enable --now --quiet docker || true  # l'échec est dit par l'attente, avec le journal
    else
        launch_dockerd
    fi
    wait_for_engine
}

# --- Podman --------------------------------------------------------------------------------------

# Un moteur ne voit pas les volumes de l'autre : les nœuds y renaîtraient vides.
refuse_data() {
    local volumes
    volumes=$(env -u DOCKER_HOST "$1" volume ls --quiet --filter label=fr.citadelle.cluster) ||
        die 2 "$1 ne dit pas s'il a des données de Citadelle : démarrez-le, puis relancez."
    [[ -z $volumes ]] || die 2 "$1 a ici des données de Citadelle (${volumes%%$'\n'*}) : retirez" \
        "d'abord les nœuds de cette machine (docs/serveurs.md)."
}

# Même désinstallé, ou rangé ailleurs.
refuse_docker_data() {
    if systemctl is-active --quiet docker || grep -qs data-root /etc/docker/daemon.json ||
        compgen -G '/var/lib/docker/volumes/*_conf-*' >/dev/null; then
        refuse_data docker
    fi
}

podman_ready() {
    local file
    for file in "$SERVER_FILES"/podman-citadelle.*; do cmp -s "$file" "$SYSTEMD/${file##*/}" || return; done
    [[ -d $OPERATORS || $SERVER == 0 ]] &&
        systemctl is-enabled --quiet "$PODMAN_UNIT" && systemctl is-active --quiet "$PODMAN_UNIT"
}

install_podman() {
    require_recent_podman
    [[ $(podman info --format '{{.Host.NetworkBackend}}') == netavark ]] ||
        die 2 "Podman doit employer netavark, pas CNI : « network_backend », dans containers.conf."
    [[ -e $SYSTEMD/$PODMAN_UNIT ]] || refuse_docker_data
    groupadd --system --force docker
    install -d -m 0755 "${REVIVE%/*}"
    [[ $SERVER == 0 ]] || install -d -m 0770 -g docker "$OPERATORS"
    trust_bridges
    install -m 0644 "$SERVER_FILES"/podman-citadelle.* "$SYSTEMD"
    systemctl daemon-reload
    systemctl enable --now --quiet "$PODMAN_UNIT"
    engine_alive || die 1 "Podman ne répond pas : voir « journalctl -u podman-citadelle »."
}

# Comme Docker le fait des siens. netavark oublie les ponts internes, et un rechargement les autres.
trust_bridges() {
    local rule=(--quiet --zone=trusted "--change-interface=$BRIDGES")
    if systemctl is-active --quiet firewalld; then
        firewall-cmd --permanent "${rule[@]}"
        firewall-cmd "${rule[@]}"
    elif have firewall-offline-cmd; then
        firewall-offline-cmd "${rule[@]}"
    fi
}

leave_podman() {
    ! have podman || refuse_data podman
    systemctl disable --now --quiet "$PODMAN_UNIT" "${UNITS[@]}"
    rm -f "$SYSTEMD"/podman-citadelle.*
    systemctl daemon-reload
}

# --- Après un redémarrage ------------------------------------------------------------------------

# Docker relance tous les conteneurs à la fois ; celui qui vit dans le réseau d'un autre échoue s'il
# vient le premier, et n'est plus essayé (moby, n° 50326). Ce que quelqu'un a arrêté ne porte pas
# d'erreur, et le reste.
revive_script() {
    cat <<'SCRIPT'
#!/bin/sh
# Relance les conteneurs de Citadelle que Docker n'a pas su relancer en démarrant.
failed='{{if and .State.Error (ne .HostConfig.RestartPolicy.Name "no")}}{{.Name}}{{end}}'
for round in 1 2 3 4 5; do
    all=$(docker ps --all --quiet --filter label=fr.citadelle.cluster \
        --filter status=created --filter status=exited) || exit 1
    left=$(echo "$all" | xargs -r docker inspect --format "$failed" | grep .) || exit 0
    # Ce qui tient un réseau vient au premier tour, ce qui y vit au suivant.
    echo "$left" | xargs docker start && exit 0
    sleep "$round"
done
exit 1
SCRIPT
}

revive_unit() {
    cat <<UNIT
[Unit]
Description=Relance de ce que Docker n'a pas su relancer du cluster Citadelle
After=docker.service
Requires=docker.service

[Service]
Type=oneshot
ExecStart=$REVIVE

# Avec Docker, à chaque fois qu'il démarre : la machine entière, ou lui seul.
[Install]
WantedBy=docker.service
UNIT
}

revive_ready() {
    [[ -d $OPERATORS ]] && cmp -s "$REVIVE" <(revive_script) &&
        { [[ ! -d /run/systemd/system || -d $SERVER_FILES ]] || cmp -s "$REVIVE_UNIT" <(revive_unit); }
}

install_revive() {
    install -d -m 0755 "${REVIVE%/*}"
    install -d -m 0770 -g docker "$OPERATORS"
    revive_script >"$REVIVE"
    chmod 755 "$REVIVE"
    if [[ ! -d /run/systemd/system ]]; then
        say "Pas de systemd ici : lancez $REVIVE après chaque démarrage de Docker."
    elif [[ ! -d $SERVER_FILES ]]; then
        revive_unit >"$REVIVE_UNIT"
        systemctl daemon-reload
        systemctl enable --quiet citadelle-relance
    fi
}

unit_program() { if [[ -e $SERVER_FILES/$1-$ENGINE ]]; then echo "$SERVER_FILES/$1-$ENGINE"; else echo "$SERVER_FILES/$1"; fi; }

# Podman n'a pas de démon à suivre.
unit_text() {
    local changes=
    [[ $ENGINE == docker ]] ||
        changes='/^Requires=docker/d; /^#.*Docker/d; s/^WantedBy=.*/WantedBy=multi-user.target/; s/docker.service/firewalld.service podman-citadelle.service/'
    sed "$changes" "$SERVER_FILES/$1.service"
}

units_ready() {
    local unit
    for unit in "${UNITS[@]}"; do
        cmp -s "$(unit_program "$unit")" "${REVIVE%/*}/$unit" &&
            cmp -s <(unit_text "$unit") "$SYSTEMD/$unit.service" &&
            systemctl is-enabled --quiet "$unit" && systemctl is-active --quiet "$unit" || return
    done
}

install_units() {
    local unit
    for unit in "${UNITS[@]}"; do
        install -m 0755 "$(unit_program "$unit")" "${REVIVE%/*}/$unit"
        unit_text "$unit" | install -m 0644 /dev/stdin "$SYSTEMD/$unit.service"
    done
    [[ ! -e $REVIVE_UNIT ]] || { systemctl disable --quiet citadelle-relance; rm "$REVIVE_UNIT"; }
    systemctl daemon-reload
    # Pas citadelle-noeuds : la redémarrer arrêterait les nœuds.
    systemctl try-restart citadelle-reseau
    systemctl enable --now --quiet "${UNITS[@]}"
}

# --- Modules du noyau ----------------------------------------------------------------------------

# Podman ne passe par iptables que sur EL 9 (citadelle/machines/survey_hardening.sh).
modules_text() {
    if [[ $ENGINE == docker || $(uname -r) == *.el9* ]]; then
        cat "$SERVER_FILES/modules.conf"
    else
        grep -vE '^(nft_compat|xt_)' "$SERVER_FILES/modules.conf"
    fi
}

# Écrit ceux qui restent à charger. « invoke machines.check » nomme ceux que le noyau n'a pas.
unloaded_modules() {
    local module
    while read -r module; do
        [[ -d /sys/module/$module || $(modinfo -n "$module" 2>/dev/null) != /* ]] || echo "$module"
    done < <(modules_text | grep '^[a-z]')
}

# Une machine sans modules a un noyau d'un seul bloc, ou partage celui de son hôte.
modules_ready() {
    [[ ! -r /lib/modules/$(uname -r)/modules.dep ]] ||
        { cmp -s <(modules_text) "$MODULES" && [[ -z $(unloaded_modules) ]]; }
}

install_modules() {
    local left
    modules_text | install -D -m 0644 /dev/stdin "$MODULES"
    # Comme au démarrage, un module en liste noire n'est pas chargé. L'échec est dit ensuite.
    unloaded_modules | xargs -r modprobe --all --use-blacklist || true
    left=$(unloaded_modules | paste -sd' ')
    [[ -n $left ]] || return 0
    ! grep -qs 1 /proc/sys/kernel/modules_disabled ||
        die 1 "kernel.modules_disabled = 1 : redémarrez la machine, qui chargera $left."
    die 1 "modules refusés : $left. Ôtez de /etc/modprobe.d ce qui les interdit, puis relancez."
}

# --- Point d'entrée ------------------------------------------------------------------------------

apply_plan() {
    local step
    if [[ $EUID -eq 0 ]]; then
        exec 8>/run/lock/citadelle-tools.lock
        flock 8
    fi
    install_packages
    for step in "${STEPS[@]}"; do
        case $step in
            "$STEP_COMPOSE") install_compose ;;
            "$STEP_PATRONICTL") install_patronictl ;;
            "$STEP_START") start_engine ;;
            "$STEP_REVIVE") install_revive ;;
            "$STEP_ENABLE") systemctl enable --quiet docker ;;
            "$STEP_PODMAN") install_podman ;;
            "$STEP_LEAVE_PODMAN") leave_podman ;;
            "$STEP_UNITS") install_units ;;
            "$STEP_MODULES") install_modules ;;
        esac
    done
    say "Terminé."
}

MODE=install SET=diagnostics SERVER=0 ASSUME_YES=0 ENGINE=$(detect_engine)
for argument in "$@"; do
    case $argument in
        --list) MODE=list ;;
        --check) MODE=check ;;
        --dry-run) MODE=dry-run ;;
        --engine) SET=engine ;;
        --server) SET=engine SERVER=1 ;;
        --podman | --docker) ENGINE=${argument#--} ;;
        -y | --yes) ASSUME_YES=1 ;;
        -h | --help) usage; exit 0 ;;
        *) die 2 "option inconnue : $argument (aide : --help)" ;;
    esac
done
if [[ $SET == engine ]]; then TOOLS=$ENGINE_TOOLS; else TOOLS=$DIAGNOSTIC_TOOLS; fi
if [[ $SET-$ENGINE == engine-podman ]]; then
    TOOLS=$(echo "$PODMAN_TOOLS"; [[ $SERVER == 1 ]] || grep -E '^(docker|compose|mmdebstrap)\|' <<<"$TOOLS")
fi
[[ $SERVER == 0 ]] || TOOLS=$(grep -vE '^(compose|mmdebstrap)\|' <<<"$TOOLS")
readonly MODE SET SERVER ASSUME_YES ENGINE TOOLS

detect_family
case $MODE in
    list) print_list; exit 0 ;;
    check) if print_check; then exit 0; else exit 1; fi ;;
esac

make_plan
print_plan
[[ $MODE == dry-run ]] && exit 0
[[ ${#PACKAGES[@]} -eq 0 && ${#STEPS[@]} -eq 0 ]] && exit 0
if needs_root; then die 2 "il faut être root : relancez avec « sudo $0 »."; fi
confirm
apply_plan
