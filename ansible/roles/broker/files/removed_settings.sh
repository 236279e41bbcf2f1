# shellcheck shell=sh
# For Ansible and `lockgate fleet`: settings with which a broker no longer starts, and its package refuses an upgrade.
removed_settings='(LOCKGATE_(CLUSTER|GROUPS)__)?(journal_wait_ms|accept_journal_loss|alert_without_members)'

# is_generated FOLDER: whether one of the two tools has written the settings in the folder.
is_generated() {
    grep -qs '^# Written by .lockgate fleet. or Ansible' "$1/lockgate.toml"
}

# drop_removed_settings FOLDER: deletes them from generated files, and prints the names of those that change. The callers have made
# sure that the user no longer asks for these settings. The installed version also starts without them.
drop_removed_settings() {
    is_generated "$1" || return 0
    pattern="^ *((cluster|groups)[.])?$removed_settings *="
    for settings in "$1/lockgate.toml" "$1/environment"; do
        if grep -qsiE "$pattern" "$settings"; then
            sed -i -E "/$pattern/Id" "$settings" || return 1
            echo "$settings"
        fi
    done
}

# Prints a problem for each of them in a file that the user has written.
report_removed_settings() {
    set -- "${root:-}/etc/systemd/system/lockgate.service" "${root:-}"/etc/systemd/system/lockgate.service.d/*.conf
    if ! is_generated "${root:-}/etc/lockgate"; then
        set -- "$@" "${root:-}/etc/lockgate/lockgate.toml" "${root:-}/etc/lockgate/environment"
    fi
    for settings in "$@"; do
        [ -f "$settings" ] || continue
        for name in $(sed 's/#.*//' "$settings" | grep -oiE "${removed_settings}[\"' ]*=" | tr -d "\"' ="); do
            echo "problem: ${settings#"${root:-}"} sets $name, which no longer exists; remove it there"
        done
    done
}
