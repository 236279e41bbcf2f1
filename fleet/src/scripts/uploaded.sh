# shellcheck shell=sh disable=SC2154
# Prints the checksum of an earlier upload. It sets the mode too, because that upload may have been killed just before it did.
[ ! -f "$root$target" ] || { chmod "$mode" "$root$target" && sha256sum <"$root$target"; }
