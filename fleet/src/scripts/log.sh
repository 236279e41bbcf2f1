# shellcheck shell=sh disable=SC2154
set -- --unit lockgate --no-pager --all --output json --output-fields MESSAGE --lines "$lines"
[ -z "$cursor" ] || set -- "$@" --after-cursor "$cursor"
exec journalctl "$@"
