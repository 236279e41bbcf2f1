# shellcheck shell=sh disable=SC2154
file=$root/run/lockgate-$mark
if [ "$set" = yes ]; then (umask 077 && : >"$file"); else rm -f "$file"; fi
