# patronictl.yml : configuration de patronictl, par lequel l'exploitant pilote Patroni (« invoke patronictl list »).
# Seul le conteneur d'outils lit ce fichier, le temps d'une commande.

# Ce nom désigne le cluster dans etcd (CLUSTER_NAME).
scope: citadelle
# Les clés du cluster sont sous ce préfixe, comme dans patroni.yml.
namespace: /service/
ctl:
  # patronictl présente à l'API REST le certificat de l'exploitant, et utilise cette clé.
  certfile: /etc/citadelle/tls/rest-client.crt
  keyfile: /etc/citadelle/tls/rest-client.key
  # Le certificat du nœud appelé doit être signé par cette autorité.
  cacert: /etc/citadelle/tls/ca-rest.crt
  # La vérification de ce certificat et de son nom reste active.
  insecure: false
restapi:
  authentication:
    # Une requête qui modifie l'état du cluster exige aussi ce compte et ce mot de passe.
    username: "patroni_rest"
    password: "fictif.PATRONI_REST_PASSWORD.0123456789"
etcd3:
  # patronictl lit l'état du cluster sur l'un de ces membres d'etcd.
  hosts: ["etcd1:2379", "etcd2:2379", "etcd3:2379"]
  # Les échanges avec etcd sont chiffrés par TLS.
  protocol: https
  # Le certificat d'etcd doit être signé par cette autorité.
  cacert: /etc/citadelle/tls/ca-dcs-client.crt
  # patronictl présente à etcd le certificat de l'exploitant, et utilise cette clé.
  cert: /etc/citadelle/tls/dcs-client.crt
  key: /etc/citadelle/tls/dcs-client.key
  # patronictl se connecte avec ce compte, limité aux clés du cluster, et ce mot de passe.
  username: patroni
  password: "fictif.ETCD_PATRONI_PASSWORD.0123456789"
  # Cette table donne l'adresse de PostgreSQL (conn_url) et de l'API REST (api_url) de chaque nœud. Patroni ignore les
  # adresses lues dans etcd : un intrus qui y écrirait la sienne recevrait les mots de passe.
  members:
    pg1:
      conn_url: postgres://pg1:5432/postgres
      api_url: https://pg1:8008/patroni
    pg2:
      conn_url: postgres://pg2:5432/postgres
      api_url: https://pg2:8008/patroni
    pg3:
      conn_url: postgres://pg3:5432/postgres
      api_url: https://pg3:8008/patroni
