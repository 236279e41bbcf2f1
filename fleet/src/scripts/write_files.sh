# shellcheck shell=sh disable=SC2154
set -eu
# The data folder, unless it is the usual one, which systemd creates.
[ -z "$data" ] || install -d -o lockgate -g lockgate -m 700 "$root$data"
write_files
systemctl daemon-reload
timer=lockgate-scheduled-copy.timer
[ ! -f "$root/etc/systemd/system/$timer" ] || systemctl --quiet enable --now "$timer"
