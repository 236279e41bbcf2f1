# shellcheck shell=sh disable=SC2154
# Stores standard input in $target, which the running broker does not use.
set -eu
trap 'rm -f "$root$target"' EXIT
if [ "$packed" = yes ]; then gzip -dc; else cat; fi >"$root$target"
sum=$(sha256sum <"$root$target")
if [ "${sum%% *}" != "$sha256" ]; then
    echo "the upload of $target is incomplete; run the command again" >&2
    exit 1
fi
chmod "$mode" "$root$target"
trap - EXIT
