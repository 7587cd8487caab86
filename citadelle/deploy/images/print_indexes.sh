# shellcheck shell=dash
# Prints one line for each index that apt has fetched.
for file in /tmp/lists/*Release; do
  printf 'index'
  for field in Codename Date Valid-Until; do
    printf '|%s' "$(sed -n "s/^$field: *//p" "$file" | head -n 1)"
  done
  echo
done
