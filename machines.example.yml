# machines.yml : les nœuds du cluster. « invoke env » en fait une copie nommée machines.yml, « invoke certs up »
# l'applique. Pour de vrais serveurs, conduits par SSH : docs/production.md.

# Centres de données. Le premier est le centre préféré : le primaire y vit, les commits y sont synchrones.
datacenters: [dc1, remote]

machines:
  # Le laboratoire : une seule machine, celle-ci, dont les nœuds jouent deux centres de données.
  laboratoire:
    # Le moteur est détecté ; pour le choisir (docs/serveurs.md) : « engine: podman » ou « engine: docker ».
    nodes:
      # etcd (1, 3 ou 5) : la majorité dans le centre préféré, ou un par centre s'il y en a trois
      # (docs/failover.md). « rack » : ce qui tombe ensemble ; le leader etcd évite celui du primaire.
      etcd1: {datacenter: dc1, rack: a}
      etcd2: {datacenter: dc1, rack: b}
      etcd3: {datacenter: remote, rack: c}
      # PostgreSQL (2 à 9) : deux au moins dans le centre préféré, pour un réplica synchrone.
      # « priority » : qui est promu, entre nœuds également à jour ; 0 : jamais. Celle d'un autre centre
      # est inférieure à celles du centre préféré.
      # Disques dédiés, ici comme pour etcd et le dépôt (docs/serveurs.md) : disks: {data: /srv/a, wal: /srv/b}
      pg1: {datacenter: dc1, rack: a, priority: 100}
      pg2: {datacenter: dc1, rack: b, priority: 90}
      pg3: {datacenter: remote, rack: c, priority: 10}
      # HAProxy et PgBouncer (1 à 8 de chaque) : un par centre au moins ; leurs ports sont dans .env.
      haproxy1: {datacenter: dc1}
      haproxy2: {datacenter: remote}
      pgbouncer1: {datacenter: dc1}
      pgbouncer2: {datacenter: remote}
      # Dépôt des sauvegardes (un, ou aucun) : loin du primaire, dont il garde tout (docs/sauvegardes.md).
      backup1: {datacenter: remote}
      # Supervision (aucune, une ou deux) : loin du primaire aussi, pour voir la perte de son centre. Sur plusieurs
      # serveurs, une par centre (docs/supervision.md).
      watch1: {datacenter: remote}
