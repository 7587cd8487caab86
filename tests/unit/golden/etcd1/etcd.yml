# etcd.yml : configuration du membre etcd1 (centre de données : dc1).
# etcd garde la seule vérité sur « qui est le primaire » : un verrou (bail) que Patroni tient.
# Fichier généré depuis config/etcd/etcd.yml.j2 ; ne pas modifier ici, mais le modèle ou .env.

# Nom du membre, unique dans le quorum ; il doit figurer tel quel dans initial-cluster.
name: etcd1
# Répertoire des données : un volume propre à ce membre, conservé par « invoke down ».
data-dir: /var/lib/citadelle/etcd

# --- Entre membres (plan « dcs-peer ») ---------------------------------------------------
# Adresse d'écoute pour les autres membres : celle du réseau « dcs » seulement. 0.0.0.0
# ouvrirait aussi toute interface ajoutée plus tard.
listen-peer-urls: https://10.209.64.11:2380
# Adresse que les autres membres emploient : un nom, car le certificat se vérifie sur ce nom.
initial-advertise-peer-urls: https://etcd1:2380
# Composition de départ : la perte d'une minorité des membres laisse la majorité.
initial-cluster: etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380
# Jeton propre au cluster : deux clusters ne peuvent pas se mélanger par erreur.
initial-cluster-token: citadelle
# « new » ne sert qu'au tout premier démarrage ; ensuite, data-dir fait foi et cette valeur
# est ignorée.
initial-cluster-state: new
peer-transport-security:
  # Certificat et clé de ce membre ; ils servent dans les deux sens (serveur et client).
  cert-file: /etc/citadelle/tls/dcs-peer.crt
  key-file: /etc/citadelle/tls/dcs-peer.key
  # Autorité propre aux membres : aucun certificat d'un autre plan n'entre ici.
  trusted-ca-file: /etc/citadelle/tls/ca-dcs-peer.crt
  # Exiger un certificat : sans cela, toute machine du réseau pourrait parler Raft.
  client-cert-auth: true
  # Nom que le certificat du pair doit porter en plus de son nom de machine : un certificat de
  # la bonne autorité, mais d'un autre usage, est refusé.
  allowed-hostname: [etcd-peer]

# --- Pour Patroni et l'exploitant (plan « dcs-client ») ----------------------------------
# Adresses d'écoute : le réseau « dcs », et la boucle locale pour le contrôle de santé.
listen-client-urls: https://10.209.64.11:2379,https://127.0.0.1:2379
# Adresse annoncée aux clients : le nom que porte le certificat.
advertise-client-urls: https://etcd1:2379
# Mesures pour la supervision, sur un port à elles : qui les lit n'atteint pas les clés. Même certificat exigé.
listen-metrics-urls: https://10.209.64.11:20016
client-transport-security:
  # Certificat sans nom commun (CN), aux deux usages : la passerelle JSON d'etcd s'appelle
  # elle-même avec ce certificat, et un CN y vaudrait identité.
  cert-file: /etc/citadelle/tls/dcs-server.crt
  key-file: /etc/citadelle/tls/dcs-server.key
  # Autorité des clients d'etcd ; elle n'émet que des certificats au CN vide, car etcd prend
  # le CN d'un client pour un utilisateur connecté SANS mot de passe (CN=root serait root).
  trusted-ca-file: /etc/citadelle/tls/ca-dcs-client.crt
  # Exiger un certificat, en plus de l'utilisateur et du mot de passe.
  client-cert-auth: true
# TLS 1.3 au moins : tous les clients sont les nôtres, rien d'ancien à ménager. (Ne pas ajouter
# cipher-suites : etcd refuse de démarrer avec les deux.)
tls-min-version: TLS1.3

# --- Jetons d'authentification -----------------------------------------------------------
# Jeton opaque, gardé en mémoire par chaque membre ; Patroni se reconnecte de lui-même quand
# il expire. Rien à protéger sur disque, contrairement à une clé de signature JWT.
auth-token: simple
# Coût du hachage des mots de passe : le plus bas, 1 ms au lieu de 60. Qui a volé un certificat en ferait
# calculer sans fin, et les nôtres sont tirés au sort : les deviner ne devient pas possible pour autant.
bcrypt-cost: 4

# --- Rythme ------------------------------------------------------------------------------
# Heartbeat du leader vers les followers, en millisecondes : environ l'aller-retour réseau le plus
# long. 200 ms couvre un lien entre deux centres de données.
heartbeat-interval: 200
# Délai sans battement avant une élection, en millisecondes : au moins dix battements. Plus
# court, un membre lent déclenche des élections pour rien ; plus long, la bascule attend.
election-timeout: 2000

# --- Entretien ---------------------------------------------------------------------------
# Compactage automatique de l'historique (désactivé par défaut !) : sans lui la base grossit
# jusqu'au quota, puis etcd passe en lecture seule et Patroni rétrograde le primaire.
auto-compaction-mode: periodic
# On garde une heure d'historique : bien plus que ce que Patroni relit.
auto-compaction-retention: "1h"
# Taille maximale de la base : 64 Mio ; celle de Patroni en prend moins de 16. Créer un bail ne demande qu'un
# certificat, et chaque bail prend vingt fois plus de mémoire que de base : ce quota les arrête avant
# que la mémoire manque aux membres. Patroni garde alors son primaire, mais ne peut plus en changer.
quota-backend-bytes: 67108864
# Au démarrage, comparer ses données à celles des autres membres : une corruption se voit
# avant de servir.
experimental-initial-corrupt-check: true
# Comparer les empreintes à chaque compactage : détecte une divergence entre membres.
experimental-compact-hash-check-enabled: true
# Toutes les minutes ; dans ce fichier, etcd veut des nanosecondes.
experimental-compact-hash-check-time: 60000000000

# --- Journal et observation --------------------------------------------------------------
# Journal en JSON sur la sortie d'erreur, lu par « invoke logs » ; et sur la sortie standard, que l'image
# mène au fichier que garde un conteneur « -log » (docs/trace.md).
logger: zap
log-level: info
log-outputs: [stderr, stdout]
# Pas de profileur : il donnerait la mémoire du processus à qui a un certificat.
enable-pprof: false
