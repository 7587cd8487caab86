# shellcheck shell=dash
# This prints, in base64, an archive of the server's nft and its libraries. It asks the dynamic
# loader directly, because fapolicyd forbids the way in which ldd runs it.
: "${nft:?}"
set -e
libraries=$(LD_TRACE_LOADED_OBJECTS=1 "$nft" | grep -o '/[^ ]*')
echo
# shellcheck disable=SC2086  # a list of paths
tar -chPf - --hard-dereference --transform='s,^/,,' "$nft" $libraries | gzip -1 | base64 -w0
