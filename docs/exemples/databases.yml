# Quatre logiciels, chacun installé selon son propre guide (docs/connexion.md). « nox -s applications »
# se sert de ce fichier tel quel. Dans .env : PG_EXTENSIONS=postgis-3.

databases:
  # Serveur DICOM.
  orthanc:
    # Il garde ses requêtes préparées et un verrou consultatif tant qu'il tourne.
    pool_mode: session
    # Au moins IndexConnectionsCount, plus une pour EnableStorage.
    pool_size: 8
  # Messagerie Matrix.
  synapse:
    # Il refuse de démarrer avec un autre ordre de tri.
    locale: C
  # Progiciel de gestion.
  tryton:
    # Son bus et sa file de tâches attendent par LISTEN.
    pool_mode: session
    # Une connexion par requête en cours, parfois deux ; au-delà, il attend.
    pool_size: 8
  # Site Django : ses migrations demandent ces extensions, et les trouvent déjà là.
  django:
    extensions: [vector, postgis]

roles:
  tryton:
    # Son écran de connexion lit la liste des bases dans template1.
    list_databases: oui
