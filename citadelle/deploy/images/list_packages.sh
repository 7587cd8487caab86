# shellcheck shell=dash
# Lists each Debian package with its source package, which Debian's advisories name (dpkg-query(1)),
# then the private libraries of testing's programs, and the Python projects of the role.
set -e
# shellcheck disable=SC2016  # dpkg-query's own fields
format='\t${Package}\t${Version}\t${Architecture}\t${source:Package}\t${source:Version}\n'
dpkg-query --show --showformat="deb$format"
for folder in /opt/testing/*; do
  [ ! -d "$folder" ] || dpkg-query --admindir="$folder" --show --showformat="deb-testing$format"
done
find /opt -maxdepth 5 -name '*.dist-info' -printf 'pypi\t%f\n'
