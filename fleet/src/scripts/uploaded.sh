# shellcheck shell=sh disable=SC2154
# Prints the checksum of an earlier upload.
[ ! -f "$root$target" ] || sha256sum <"$root$target"
