#!/usr/bin/env bash
# Lance « nox -s verify » depuis n'importe quel dossier. Sans argument, c'est la vérification courte :
# style, types, tests unitaires, l'essentiel de chaque couche et de la sécurité, et un failover.
# Arguments : des noms d'étapes (« etcd patroni »), --ci, --complet ou --sandbox (CONTRIBUTING.md).
set -euo pipefail
root="$(cd "$(dirname "$0")/.." && pwd)"
exec "$root/bootstrap" nox -s verify -- "$@"
