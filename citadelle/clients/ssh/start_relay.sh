# shellcheck shell=dash
# The relay's source code is sent first on standard input; $1 is its length in bytes.
: "${podman_unit:?}" "${podman_socket:?}" "${pythons:?}" "${no_python:?}"
[ ! -e "$podman_unit" ] || echo "$podman_socket"
for python in $pythons; do
  $python -ISc 'import sys; sys.exit(sys.version_info < (3, 9))' </dev/null &&
    exec $python -ISc "import sys; exec(sys.stdin.buffer.read($1))"
done
exit "$no_python"
