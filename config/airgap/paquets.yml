# Paquets qu'une machine de la famille RHEL reçoit, par rôle. « invoke airgap.rpms » y ajoute tout
# ce dont ils dépendent, depuis une machine vide : le dépôt produit se suffit à lui-même.
#
# Une ligne est un nom de paquet, une version minimale (« etcd >= 3.5.30 »), le chemin d'un
# fichier à fournir, ou un groupe :
#   paquet      le nom
#   el, arch    seulement pour ces versions, ces architectures (listes)
#   facultatif  true : signalé, sans erreur, quand aucun dépôt ne l'a
# Entre accolades : {pg} (17), {el}, {arch}.
#
# Citadelle n'emploie que les rôles « poste », « docker » ou « podman », et « systeme ». Ceux de
# « postgresql » à « sauvegarde » installent les composants sans conteneurs (docs/airgap.md).
roles:
  poste:
    # Le poste d'exploitation pilote Docker comme Podman par le client docker et par Compose.
    # Les paquets de Docker sont facultatifs, pour qui les apporte autrement que par son dépôt.
    - {paquet: docker-ce-cli, facultatif: true}
    - {paquet: docker-compose-plugin, facultatif: true}
    - openssh-clients
    # Le Python de Citadelle ; celui d'EL 8 et 9 est trop ancien.
    - {paquet: python3.12, el: [8, 9]}
    - {paquet: python3, el: [10]}

  docker:
    # Un poste ou un serveur dont Docker est le moteur.
    - {paquet: docker-ce, facultatif: true}
    # Docker pose ses règles par iptables.
    - {paquet: iptables, el: [8]}
    - {paquet: iptables-nft, el: [9, 10]}
    # EL 10 range à part les modules d'iptables. Ils ne servent qu'au noyau de la même version, qui
    # vient donc avec eux.
    - {paquet: kernel-modules-extra, el: [10]}
    - {paquet: kernel, el: [10]}

  postgresql:
    # Serveur (tire le client et les bibliothèques) et extensions livrées avec lui.
    - "postgresql{pg}-server"
    - "postgresql{pg}-contrib"
    # Journal d'audit.
    - "pgaudit_{pg}"

  patroni:
    # Patroni lui-même vient des roues Python (à livrer à part), qui exigent Python 3.11 ou
    # plus : EL 8 et 9 l'ont à côté de celui du système, EL 10 l'a pour tout le système.
    - {paquet: python3.12, el: [8, 9]}
    - {paquet: python3.12-pip, el: [8, 9]}
    - {paquet: python3, el: [10]}
    - {paquet: python3-pip, el: [10]}

  etcd:
    # Avant 3.5.30, des failles connues ne sont pas corrigées.
    - "etcd >= 3.5.30"

  haproxy:
    # Les répartiteurs et les passerelles utilisent des mots-clés de la série 3.0.
    - "haproxy >= 3.0"

  pgbouncer:
    # Avant la 1.26.1, qui connaît un mot de passe peut entrer sous un autre compte.
    - "pgbouncer >= 1.26.1"

  sauvegarde:
    # Sauvegardes et journaux archivés, pour revenir à un instant donné.
    - pgbackrest

  podman:
    # Un serveur dont Podman est le moteur (docs/serveurs.md) ; celui d'EL 8 est trop ancien.
    # Il apporte catatonit.
    - {paquet: podman, el: [9, 10]}
    - {paquet: container-selinux, el: [9, 10]}
    # Les réseaux des conteneurs, leur DNS, et le filtre de leurs ponts.
    - {paquet: netavark, el: [9, 10]}
    - {paquet: aardvark-dns, el: [9, 10]}
    - {paquet: nftables, el: [9, 10]}

  systeme:
    # Pare-feu, contextes SELinux, horloge : ce que suppose une machine durcie.
    - firewalld
    - policycoreutils-python-utils
    - chrony
    - openssl
    - ca-certificates

  diagnostic:
    # Réseau : captures, sockets, noms, débits.
    - tcpdump
    - socat
    - iproute
    - bind-utils
    - nmap-ncat
    # Processus, disque, mémoire.
    - procps-ng
    - lsof
    - strace
    - sysstat
    # API REST et JSON.
    # Par son chemin : EL 9 installe souvent curl-minimal, qui convient et exclut curl.
    - /usr/bin/curl
    - jq
    # Confort, absents de certaines versions.
    - {paquet: htop, facultatif: true}
    - {paquet: iotop, facultatif: true}
