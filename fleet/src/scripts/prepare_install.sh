# shellcheck shell=sh
# Comes between the Ansible role's removed_settings.sh and an installation.
drop_removed_settings "${root:-}/etc/lockgate" >/dev/null || exit 1
