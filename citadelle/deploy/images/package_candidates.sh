# shellcheck shell=dash
# Runs apt against the given dpkg status files, not the image's own. The first pin that matches an
# archive counts, so testing's security archive has the priority of testing.
# This runs after apt_setup.sh.
: "${private:?}" "${testing:?}" "${security_priority:?}" "${private_heading:?}"
mkdir -p /tmp/held/deb "/tmp/held/$private" && tar --extract --directory=/tmp/held
apt-get update --error-on=any >&2
ask() {
  kind=$1 testing_priority=$2
  printf 'Package: *\nPin: release %s\nPin-Priority: %s\n\n' \
    "n=$testing*" "$testing_priority" l=Debian-Security "$security_priority" > /tmp/preferences
  # shellcheck disable=SC2044  # packages.py names these files
  for held in $(find "/tmp/held/$kind" -type f); do
    sed -n 's/^Package: //p' "$held" | xargs apt-cache --option=Dir::State::Status="$held" policy
  done
}
ask deb -1
echo "$private_heading"
ask "$private" $((security_priority + 1))
