# etcd.yml : configuration du membre etcd1 (centre de données : dc1).
# etcd garde le verrou qui désigne le primaire, et que Patroni renouvelle.
# Ce fichier est généré depuis config/etcd/etcd.yml.j2 : modifiez ce modèle ou .env.

# Ce nom désigne le membre ; il est unique, et figure tel quel dans initial-cluster.
name: etcd1
# Les données sont dans un volume propre à ce membre, que « invoke down » conserve.
data-dir: /var/lib/citadelle/etcd

# --- Échanges entre les membres ----------------------------------------------------------
# etcd n'écoute les autres membres que sur le réseau « dcs ». 0.0.0.0 ouvrirait aussi toute interface ajoutée ensuite.
listen-peer-urls: https://10.209.64.11:2380
# Les autres membres joignent celui-ci à cette adresse, sous le nom que porte son certificat.
initial-advertise-peer-urls: https://etcd1:2380
# Ces membres forment le cluster à sa création. etcd fonctionne tant que la majorité d'entre eux répond.
initial-cluster: etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380
# Ce jeton, propre au cluster, empêche les membres de deux clusters de se mélanger à leur création.
initial-cluster-token: citadelle
# « new » crée un cluster au premier démarrage. Cette valeur est ignorée dès que data-dir contient des données.
initial-cluster-state: new
peer-transport-security:
  # Ce membre présente ce certificat aux autres, comme serveur et comme client, et utilise cette clé.
  cert-file: /etc/citadelle/tls/dcs-peer.crt
  key-file: /etc/citadelle/tls/dcs-peer.key
  # Le certificat d'un autre membre doit être signé par l'autorité « dcs-peer », qui ne sert qu'à eux.
  trusted-ca-file: /etc/citadelle/tls/ca-dcs-peer.crt
  # Un certificat est exigé de chaque membre : sans cela, toute machine du réseau pourrait participer au consensus.
  client-cert-auth: true
  # Ce certificat doit aussi porter ce nom, commun à tous les membres. Un certificat émis pour un autre
  # usage est refusé.
  allowed-hostname: [etcd-peer]

# --- Accès de Patroni et de l'exploitant -------------------------------------------------
# etcd écoute ses clients sur le réseau « dcs », et sur la boucle locale pour son contrôle de santé.
listen-client-urls: https://10.209.64.11:2379,https://127.0.0.1:2379
# etcd annonce cette adresse à ses clients, sous le nom que porte son certificat.
advertise-client-urls: https://etcd1:2379
# La supervision lit les métriques sur ce port, qui exige un certificat client et ne donne pas accès aux clés.
listen-metrics-urls: https://10.209.64.11:20016
client-transport-security:
  # etcd présente ce certificat à ses clients, et utilise cette clé. Son CN est vide, car la passerelle JSON d'etcd s'en
  # sert aussi comme certificat client, où un CN désignerait un compte.
  cert-file: /etc/citadelle/tls/dcs-server.crt
  key-file: /etc/citadelle/tls/dcs-server.key
  # Le certificat d'un client doit être signé par l'autorité « dcs-client ». Elle n'émet que des CN vides, car etcd
  # connecte sans mot de passe le compte que nomme le CN, même root.
  trusted-ca-file: /etc/citadelle/tls/ca-dcs-client.crt
  # Un certificat est exigé de chaque client, en plus de son compte et de son mot de passe.
  client-cert-auth: true
# Seul TLS 1.3 est accepté, car tous les clients sont ceux du cluster. N'ajoutez pas cipher-suites :
# etcd refuserait de démarrer.
tls-min-version: TLS1.3

# --- Authentification --------------------------------------------------------------------
# Les jetons de session sont aléatoires et gardés en mémoire : il n'y a pas de clé de signature JWT à protéger. Patroni
# se reconnecte quand le sien expire.
auth-token: simple
# Le hachage des mots de passe a le coût minimal (1 ms au lieu de 60), contre le déni de service. Les mots de passe sont
# aléatoires, et restent donc impossibles à deviner.
bcrypt-cost: 4

# --- Délais ------------------------------------------------------------------------------
# Le leader envoie un heartbeat toutes les 200 ms, ce qui couvre l'aller-retour entre deux centres de données.
heartbeat-interval: 200
# Une élection commence après 2000 ms sans heartbeat, soit dix intervalles. Un délai plus court causerait des élections
# inutiles, et un délai plus long retarderait le failover.
election-timeout: 2000

# --- Entretien ---------------------------------------------------------------------------
# L'historique des clés est compacté périodiquement. Sans cela, la base grossirait jusqu'à son quota, et etcd refuserait
# les écritures.
auto-compaction-mode: periodic
# Le compactage garde une heure d'historique, bien plus que Patroni n'en relit.
auto-compaction-retention: "1h"
# La base est limitée à 64 Mio, dont Patroni utilise moins de 16. Un certificat suffit pour créer des baux, qui occupent
# vingt fois plus de mémoire que de base : ce quota les arrête avant que la mémoire manque. Une fois le quota atteint,
# Patroni garde son primaire, mais ne peut plus en changer.
quota-backend-bytes: 67108864
# Au démarrage, le membre compare ses données à celles des autres, pour détecter une corruption avant de servir.
experimental-initial-corrupt-check: true
# Le leader compare les sommes de contrôle que les membres calculent au compactage, pour détecter une divergence.
experimental-compact-hash-check-enabled: true
# Cette comparaison a lieu chaque minute ; la durée s'écrit ici en nanosecondes.
experimental-compact-hash-check-time: 60000000000

# --- Journal et diagnostic ---------------------------------------------------------------
# Le journal est écrit par la bibliothèque zap, à raison d'un objet JSON par ligne.
logger: zap
# Le journal garde les informations, les avertissements et les erreurs, sans les messages de débogage.
log-level: info
# Le journal va sur la sortie d'erreur, que lit « invoke logs », et sur la sortie standard, que l'image redirige vers un
# fichier conservé.
log-outputs: [stderr, stdout]
# Le profileur est désactivé, car tout détenteur d'un certificat pourrait y examiner le processus.
enable-pprof: false
