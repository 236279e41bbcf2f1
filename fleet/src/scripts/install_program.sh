# shellcheck shell=sh disable=SC2154
# Leaves the host as the package would. The program comes last, so that an interrupted installation is repeated.
set -eu
write_files
systemd-sysusers lockgate.conf
systemd-tmpfiles --create lockgate.conf
systemctl daemon-reload
mv -f "$root$staged" "$root/usr/bin/lockgate"
