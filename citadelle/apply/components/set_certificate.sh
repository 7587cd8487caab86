# shellcheck shell=dash
# printf is a shell builtin, so the private key reaches the socket without being on a command line.
: "${admin_socket:?}"
for file; do
  printf 'set ssl cert %s <<\n%s\n\n' "$file" "$(cat "$file")" | socat - "$admin_socket"
  echo "commit ssl cert $file" | socat -t 10 - "$admin_socket"
done
