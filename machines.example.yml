# machines.yml : les machines du cluster et leurs nœuds. « invoke env » crée ce fichier depuis machines.example.yml, et
# « invoke certs up » l'applique. Pour installer plusieurs serveurs, suivez docs/machines.md.

# Cette liste nomme les centres de données, avec des lettres sans accent, des chiffres et des « - ». Le premier est le
# centre préféré, celui du primaire et de son réplica synchrone (docs/centres.md).
datacenters: [dc1, remote]

machines:
  # Ce laboratoire n'a qu'une machine, celle-ci, dont les nœuds simulent deux centres de données. Sur plusieurs
  # machines, chacune porte au plus un nœud de chaque sorte, et accepte ces clés.
  # - « ssh » donne sa destination SSH : serveur, compte@serveur ou compte@serveur:port. Sans cette clé, c'est la
  #   machine où vous lancez les commandes.
  # - « address » donne l'adresse par laquelle les autres machines et les applications la joignent.
  # - « engine » vaut docker ou podman. Sans cette clé, le moteur de conteneurs est détecté.
  # - « datacenter » et « rack » valent pour ceux de ses nœuds qui ne les donnent pas.
  laboratoire:
    # Le nom d'un nœud est celui de sa sorte, suivi d'un chiffre de 1 à 9. Un nœud accepte ces clés.
    # - « datacenter » donne son centre de données.
    # - « rack » nomme sa baie, c'est-à-dire ce qui tombe en panne avec lui ; par défaut, c'est sa machine. Le leader
    #   d'etcd évite la baie du primaire.
    # - « disks » donne les points de montage de ses disques dédiés : « data » pour etcd ; « data », « wal » et « logs »
    #   pour PostgreSQL ; « repository » pour le dépôt. Sans cette clé, ses volumes sont dans le stockage du moteur.
    #   Exemple : disks: {data: /srv/donnees, wal: /srv/wal}
    nodes:
      # etcd a 1, 3 ou 5 membres. Placez-en la majorité dans le centre préféré, ou un par centre s'il y en a trois. Avec
      # deux centres, n'en mettez qu'un dans le second : « invoke dr.promote » repart d'un seul membre.
      etcd1: {datacenter: dc1, rack: a}
      etcd2: {datacenter: dc1, rack: b}
      etcd3: {datacenter: remote, rack: c}
      # PostgreSQL a de 2 à 9 nœuds. Placez-en au moins deux dans le centre préféré : le primaire et son
      # réplica synchrone.
      # « priority » est obligatoire, et va de 0 à 1000. Entre des réplicas synchrones également à jour, la plus haute
      # est promue ; 0 ne l'est jamais. Un nœud distant a une priorité inférieure à celles du centre préféré.
      pg1: {datacenter: dc1, rack: a, priority: 100}
      pg2: {datacenter: dc1, rack: b, priority: 90}
      pg3: {datacenter: remote, rack: c, priority: 10}
      # HAProxy a de 1 à 8 nœuds, qui mènent les connexions au primaire ou aux réplicas. Placez-en un par centre et, en
      # production, deux dans le centre préféré. Leurs ports sont dans .env.
      haproxy1: {datacenter: dc1}
      haproxy2: {datacenter: remote}
      # PgBouncer a de 1 à 8 nœuds, à placer à côté des HAProxy. Chacun prend ses connexions sur PG_MAX_CONNECTIONS.
      pgbouncer1: {datacenter: dc1}
      pgbouncer2: {datacenter: remote}
      # Le dépôt des sauvegardes est unique, et facultatif. Placez-le loin du primaire, pour qu'il survive à sa perte.
      backup1: {datacenter: remote}
      # La supervision a deux nœuds au plus, et elle est facultative. Placez le premier loin du primaire, pour qu'il
      # signale la perte de son centre. Sur plusieurs serveurs, placez-en un par centre.
      watch1: {datacenter: remote}
