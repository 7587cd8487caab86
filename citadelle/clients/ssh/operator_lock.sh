# shellcheck shell=dash disable=SC2154  # operator_lock.py sets the variables, and calls these functions
# A lock is a directory, which every account can open, and a record beside it names its holder and
# gives its state (base/lock_state.py). The last holder removes the directory, so a lock only counts
# if its directory is still there.
umask 022; set -C; export LC_ALL=C
own=$(id -u).$$ records='' held='' disk_full=no

lock() {  # descriptor, directory, -s or -x, seconds
  for _ in 1 2 3; do
    mkdir -p "$2"
    { eval "command exec $1<\"\$2\""; } 2>/dev/null || continue
    flock "$3" -w "$4" "$1" || return 1
    if [ "$2" -ef "/dev/fd/$1" ]; then return 0; fi
  done
  exit 1
}
unlock() {  # descriptor, directory
  if flock -xn "$1" && [ "$2" -ef "/dev/fd/$1" ]; then
    rmdir "$2" 2>/dev/null
  fi
  eval "exec $1<&-"
}
read_holder() {
  # shellcheck disable=SC2012  # only ls sorts by time in POSIX
  record=$(ls -t "$place/citadelle-conduit$1".* 2>/dev/null | head -n 1)
  holder='' holder_state=''
  { read -r holder; read -r holder_state; } 2>/dev/null <"$record"
  [ -n "$holder_state" ] || convert_record
}
# A record of 1.6.0 has only the sentence, whose end gives the state.
convert_record() {
  case $holder in
    *', pour un instant') holder_state=brief ;;
    *', en attente') holder_state=idle ;;
    *', interruptible') holder_state=interruptible ;;
    *) holder_state=busy ;;
  esac
}
refuse() { printf 'busy %s %s\n' "$holder_state" "$holder"; exit 1; }

# A full disk has no room for a new directory, so an exclusive lock on their parent then stands for
# all. Every command shares that lock while it takes its own.
enter() {
  lock 9 "$place" -s 0.3 || { read_holder ''; refuse; }
}
take() {  # descriptor, name
  folder=$place/citadelle-verrou$2
  if ! mkdir -p "$folder" 2>/dev/null && flock -xn 9; then
    disk_full=yes records="$records citadelle-conduit.$own"
    write_records
    return
  fi
  if ! lock "$1" "$folder" -x 0.3; then
    read_holder "$2"
    case $urgent:$holder_state in yes:idle | yes:interruptible) ;; *) refuse ;; esac
    request=$place/demande-${record##*/}
    printf '%s\n' "$who" 2>/dev/null >"$request"
    printf 'asking %s\n' "$holder"
    lock "$1" "$folder" -x "$handover" || { rm -f "$request"; refuse; }
    rm -f "$request"
  fi
  rm -f "$place/citadelle-conduit$2".* 2>/dev/null
  held="$held $1:${folder#"$place"}" records="$records citadelle-conduit$2.$own"
  write_records
}
require_free() {  # name
  [ -d "$place/citadelle-verrou$1" ] || return 0
  if ! lock 3 "$place/citadelle-verrou$1" -s 0.3; then
    read_holder "$1"
    [ "$holder_state" = idle ] || refuse
  fi
  unlock 3 "$place/citadelle-verrou$1"
}

write_records() {
  for name in $records; do
    rm -f "$place/$name"; printf '%s\n%s\n' "$who$note" "$state" >"$place/$name"
  done
}
poll() {
  for name in $records; do
    [ -s "$place/demande-$name" ] || continue
    case $state in
      idle) printf 'lost %s\n' "$(head -n 1 "$place/demande-$name")"; exit ;;
      interruptible) printf 'stop %s\n' "$(head -n 1 "$place/demande-$name")" ;;
    esac
  done
}
serve() {
  if [ "$disk_full" = no ]; then exec 9<&-; fi
  echo held
  while read -r order new_state new_note; do
    case $order in
      poll) poll ;;
      state) poll; state=$new_state note=$new_note; write_records; echo held ;;
      *) exit ;;
    esac
  done
}
release() {
  for name in $records; do rm -f "$place/$name"; done
  for one in $held; do unlock "${one%%:*}" "$place${one#*:}"; done
  echo ended 2>/dev/null
}
