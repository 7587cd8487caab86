# Dépôts RPM que lit « invoke airgap.rpms » pour choisir et télécharger les paquets des machines
# de la famille RHEL. Sans clé épinglée ici, rien n'est cru : ni paquet, ni index.
#
# Miroir d'entreprise : changez les adresses de « variables », rien d'autre ; les clés et leurs
# empreintes restent celles des éditeurs, car un miroir ne signe pas. Une adresse peut être
# https://, file:///chemin (disque monté, reposync), ou http:// si gpgcheck reste vrai. Jamais de
# mot de passe ici : un miroir qui en demande un le trouve dans ~/.netrc.
#
# Entre accolades : {el} (8, 9, 10), {arch} (x86_64, aarch64), {pg} (17), et les « variables ».

# La distribution dont viennent les paquets de base : rocky ou alma. Les dépôts qui en nomment une
# autre sont ignorés. Pour de vraies RHEL, l'une des deux convient (mêmes paquets, reconstruits) ;
# avec un miroir Satellite, donnez ses adresses et la clé de Red Hat.
distribution: rocky

variables:
  # Racine de Rocky Linux ; ses clés RPM-GPG-KEY-* sont au même endroit.
  rocky: "https://dl.rockylinux.org/pub/rocky"
  # Racine d'AlmaLinux.
  alma: "https://repo.almalinux.org/almalinux"
  # Racine des dépôts RPM du projet PostgreSQL (PGDG).
  pgdg: "https://download.postgresql.org/pub/repos/yum"
  # Racine d'EPEL (Fedora).
  epel: "https://dl.fedoraproject.org/pub/epel"
  # Racine des dépôts de Docker pour RHEL.
  docker: "https://download.docker.com/linux/rhel"
  # Version de la distribution. Chez chaque éditeur, la majeure seule désigne la dernière mineure.
  # Machines figées sur une mineure : donnez-la ici (9: "9.8") si votre miroir la garde. Sinon,
  # changez aussi l'« url » des dépôts, car les éditeurs déplacent les anciennes mineures vers
  # dl.rockylinux.org/vault/rocky, vault.almalinux.org et dl.fedoraproject.org/pub/archive/epel.
  version: {8: "8", 9: "9", 10: "10"}
  # La même pour PGDG, qui publie aussi pour les trois dernières mineures (10: "10.2").
  pgdg_version: {8: "8", 9: "9", 10: "10"}
  # La même pour EPEL, dont seule la version 10 a des mineures. « 10s » est celle de CentOS Stream.
  epel_version: {8: "8", 9: "9", 10: "10"}
  # Nom du dépôt des bibliothèques rares : il a changé entre EL 8 et EL 9.
  crb: {8: PowerTools, 9: CRB, 10: CRB}

# Modules (EL 8 et 9) à traiter comme désactivés : celui de la distribution cacherait les paquets
# de PGDG. Sur chaque machine EL 8 : « dnf module disable postgresql ».
modules_desactives: [postgresql]

# Clés de signature. « source » : adresse, ou fichier à côté de celui-ci. « empreintes » : seules
# clés crues dans ce fichier ; les autres sont écartées. Comparez-les, avant un premier usage, avec
# celles que publie chaque éditeur : rockylinux.org/resources/gpg-key-info, almalinux.org/security,
# yum.postgresql.org (« keys »), epel : getfedora.org/security,
# docs.docker.com/engine/install/rhel.
cles:
  rocky-8:
    source: "{rocky}/RPM-GPG-KEY-rockyofficial"
    empreintes: [7051C470A929F454CEBE37B715AF5DAC6D745A60]
  rocky-9:
    source: "{rocky}/RPM-GPG-KEY-Rocky-9"
    empreintes: [21CB256AE16FC54C6E652949702D426D350D275D]
  rocky-10:
    # Le fichier contient aussi une clé d'un format plus récent, que GnuPG ne lit pas encore.
    source: "{rocky}/RPM-GPG-KEY-Rocky-10"
    empreintes: [FC226859C0860BF0DDB95B085B106C736FEDFC85]
  alma-8:
    # Deux clés : la première (2021) signe encore d'anciens paquets, la seconde date de 2023.
    source: "{alma}/RPM-GPG-KEY-AlmaLinux-8"
    empreintes:
      - 5E9B8F5617B5066CE92057C3488FCF7C3ABB34F8
      - BC5EDDCADF502C077F1582882AE81E8ACED7258B
  alma-9:
    source: "{alma}/RPM-GPG-KEY-AlmaLinux-9"
    empreintes: [BF18AC2876178908D6E71267D36CB86CB86B3716]
  alma-10:
    source: "{alma}/RPM-GPG-KEY-AlmaLinux-10"
    empreintes: [EE6DB7B98F5BF5EDD9DA0DE5DEE5C11CC2A1E572]
  # PGDG a une clé par architecture.
  pgdg-x86_64:
    source: "{pgdg}/keys/PGDG-RPM-GPG-KEY-RHEL"
    empreintes: [D4BF08AE67A0B4C7A1DBCCD240BCA2B408B40D20]
  pgdg-aarch64:
    source: "{pgdg}/keys/PGDG-RPM-GPG-KEY-AARCH64-RHEL"
    empreintes: [B031F89FC983E98262906B6E177B343BB9738825]
  epel-8:
    source: "{epel}/RPM-GPG-KEY-EPEL-8"
    empreintes: [94E279EB8D8F25B21810ADF121EA45AB2F86D6A1]
  epel-9:
    source: "{epel}/RPM-GPG-KEY-EPEL-9"
    empreintes: [FF8AD1344597106ECE813B918A3872BF3228467C]
  epel-10:
    source: "{epel}/RPM-GPG-KEY-EPEL-10"
    empreintes: [7D8D15CBFC4E62688591FB2633D98517E37ED158]
  # Docker a une seule clé.
  docker:
    source: "{docker}/gpg"
    empreintes: [060A61C51B558A7F742B77AAC52FEB6B621E9F35]

# Un dépôt par nom :
#   url            adresse du dossier qui contient repodata/
#   cle            nom d'une clé ci-dessus : elle seule peut signer les paquets de ce dépôt
#   distribution   le dépôt ne sert que pour elle (absente : pour toutes)
#   el, arch       le dépôt ne sert que pour ces versions, ces architectures (listes)
#   priorite       le plus petit nombre l'emporte, comme dans dnf (99 par défaut)
#   exclure        noms ignorés dans ce dépôt ; * et ? acceptés
#   gpgcheck       false : paquets acceptés sans signature (https:// ou file:// seulement)
#   repo_gpgcheck  true : l'index aussi doit être signé (repomd.xml.asc)
depots:
  # Base du système.
  rocky-baseos:
    distribution: rocky
    url: "{rocky}/{version}/BaseOS/{arch}/os/"
    cle: "rocky-{el}"
  # Applications, langages, outils.
  rocky-appstream:
    distribution: rocky
    url: "{rocky}/{version}/AppStream/{arch}/os/"
    cle: "rocky-{el}"
  # Bibliothèques rares, dont EPEL et PGDG dépendent.
  rocky-crb:
    distribution: rocky
    url: "{rocky}/{version}/{crb}/{arch}/os/"
    cle: "rocky-{el}"

  # Les mêmes chez AlmaLinux.
  alma-baseos:
    distribution: alma
    url: "{alma}/{version}/BaseOS/{arch}/os/"
    cle: "alma-{el}"
  alma-appstream:
    distribution: alma
    url: "{alma}/{version}/AppStream/{arch}/os/"
    cle: "alma-{el}"
  alma-crb:
    distribution: alma
    url: "{alma}/{version}/{crb}/{arch}/os/"
    cle: "alma-{el}"

  # PostgreSQL {pg} et ses extensions (pgAudit). PGDG signe son index. Priorité sur la distribution
  # et sur EPEL, qui portent parfois un paquet du même nom dans une autre version.
  pgdg:
    url: "{pgdg}/{pg}/redhat/rhel-{pgdg_version}-{arch}/"
    cle: "pgdg-{arch}"
    priorite: 50
    repo_gpgcheck: true
  # PgBouncer, pgBackRest : communs à toutes les versions de PostgreSQL.
  pgdg-common:
    url: "{pgdg}/common/redhat/rhel-{pgdg_version}-{arch}/"
    cle: "pgdg-{arch}"
    priorite: 50
    repo_gpgcheck: true
  # etcd et HAProxy, plus récents que ceux de la distribution.
  pgdg-extras:
    url: "{pgdg}/extras/redhat/rhel-{pgdg_version}-{arch}/"
    cle: "pgdg-{arch}"
    priorite: 50
    repo_gpgcheck: true

  # Bibliothèques de pgBackRest, quelques outils de diagnostic. EPEL ne signe pas son index.
  epel:
    url: "{epel}/{epel_version}/Everything/{arch}/"
    cle: "epel-{el}"

  # Docker Engine, son client et Compose, que la distribution n'a pas.
  docker:
    url: "{docker}/{el}/{arch}/stable/"
    cle: docker
