# shellcheck shell=dash
# Runs its arguments as root. It says when it is ready, and then reads the password in base64.
: "${sudo_ready:?}"
stty -echo 2>/dev/null; echo "$sudo_ready"; read -r secret
export LC_ALL=C
[ "$(id -u)" != 0 ] || exec "$@"
[ -n "$secret" ] || exec sudo -n "$@"
echo "$secret" | base64 -d | sudo -S -p '' "$@"
