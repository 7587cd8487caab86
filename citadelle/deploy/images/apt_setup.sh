# shellcheck shell=dash
# Runs apt as nobody on a read-only root. It checks signatures; indexes.py judges the dates.
set -eu
mkdir -p /tmp/lists/partial
cat > /tmp/apt.conf <<'END'
Dir::State "/tmp"; Dir::State::Lists "/tmp/lists"; Dir::Cache "/tmp";
Dir::Etc::Preferences "/tmp/preferences"; Acquire::Languages "none";
Acquire::Check-Valid-Until "false";
END
export APT_CONFIG=/tmp/apt.conf
