# ecarts.yml : les écarts admis d'« invoke audit ». Un contrôle qui échoue et qui figure ici est un
# « écart justifié » ; partout ailleurs, c'est une non-conformité et l'audit se termine en erreur.
#
# Pour chaque écart :
#   controle         identifiant du contrôle, tel que le rapport l'écrit
#   justification    pourquoi on l'accepte, et ce qui en limite l'effet
#   relu_par         fonction de la personne qui l'a accepté (pas son nom)
#   le               date de cette relecture
#   revoir_avant     date au-delà de laquelle l'écart ne vaut plus : il faut le relire
#   selon_la_machine facultatif : « true » quand le contrôle peut réussir ailleurs (disque chiffré,
#                    autres valeurs dans .env). Sans cela, un écart dont le contrôle réussit est périmé,
#                    et le rapport demande de le retirer.
#   sur_une_machine  facultatif : « true » quand l'écart ne vaut pas sur plusieurs serveurs.

- controle: CT-24
  justification: >-
    Le mode de SELinux et le réglage du moteur valent pour tout le serveur : Citadelle ne les change pas
    (docs/serveurs.md). Les autres protections des conteneurs (CT-02 à CT-11) n'en dépendent pas.
  relu_par: responsable du projet
  le: 2026-12-31
  revoir_avant: 2027-06-30
  selon_la_machine: true

- controle: LI-04
  justification: >-
    Un cluster sur une seule machine sert aux essais. Sur des serveurs, chiffrez les disques
    (docs/serveurs.md), ou inscrivez votre propre écart.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-05-22
  selon_la_machine: true
  sur_une_machine: true

- controle: LI-05
  justification: >-
    Un conteneur n'a pas /dev/watchdog. Si Patroni est figé, le réplica synchrone est promu et
    l'ancien primaire n'acquitte plus aucun commit ; il peut encore servir des lectures.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-11-22

- controle: LI-07
  justification: >-
    etcd vient des paquets Debian (3.5.30), sans construction locale. Les failles restantes
    demandent un certificat dcs-client (lecture voisine d'une clé accordée) ou l'accès au réseau dcs
    (poignées de main lentes) ; le rôle de Patroni porte sur un préfixe, non sur une clé seule.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-02-22

- controle: LI-08
  justification: >-
    Jetons opaques, gardés en mémoire par chaque membre et oubliés à son arrêt. L'autre choix, JWT,
    demande une clé de signature à protéger sur chaque membre.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-11-22

- controle: LI-09
  justification: >-
    Avec deux centres de données, l'un porte forcément la majorité : sa perte arrête le primaire, sans
    bascule automatique. Il en faut trois pour un arbitrage automatique.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-11-22
  selon_la_machine: true

- controle: LI-10
  justification: >-
    Ni Patroni ni PgBouncer ne lisent de liste de révocation. La réponse est la courte durée des
    certificats (CE-03) et le renouvellement d'un plan entier.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-11-22

- controle: LI-11
  justification: >-
    Le chiffrement demande la clé de chaque exploitant : « invoke secrets.encrypt » (docs/secrets.md).
    Sans lui, .env et les clés sont en mode 600 sur le disque de l'exploitant, à chiffrer.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-11-22
  selon_la_machine: true

- controle: LI-12
  justification: >-
    PgBouncer distingue un nom inconnu d'un mot de passe faux, et aucun réglage ne les confond. Les noms
    ne sont pas des secrets ; les mots de passe ont au moins 20 caractères, tirés au hasard par défaut.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-05-22

- controle: LI-13
  justification: >-
    PgBouncer 1.26 n'offre pas SCRAM-SHA-256-PLUS à ses clients. Ils vérifient le serveur
    (sslmode=verify-full) ; les ports de HAProxy, eux, offrent la liaison au canal.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-05-22

- controle: LI-14
  selon_la_machine: true
  justification: >-
    Sans réplica sain, le primaire continue seul : la disponibilité est préférée à l'arrêt. « invoke
    status » le signale, et RE-01 échoue tant que cela dure. SYNCHRONOUS_STRICT=oui fait l'autre choix.
  relu_par: responsable du projet
  le: 2026-11-22
  revoir_avant: 2027-05-22

- controle: LI-15
  justification: >-
    Sans collecteur désigné dans .env, les journaux restent dans les volumes de la machine. En production,
    renseigner SYSLOG_ADDRESS.
  relu_par: responsable du projet
  le: 2026-12-17
  revoir_avant: 2027-06-17
  selon_la_machine: true
