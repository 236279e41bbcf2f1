# shellcheck shell=sh disable=SC2154
# Prints what a plan needs to know about this host, as name=value lines. The configuration comes last, as it is. It needs the
# functions of the Ansible role's journal_folder.sh.
say() {
    printf '%s=%s\n' "$1" "$2"
}

say time "$(date +%s)"
say architecture "$(uname -m)"
say glibc "$(getconf GNU_LIBC_VERSION 2>/dev/null)"
[ ! -d "$root/run/systemd/system" ] || say systemd yes
for folder in usr/bin var/cache; do
    # shellcheck disable=SC2046
    set -- $(stat -f -c '%a %S' "$root/$folder" 2>/dev/null) 0 0
    say "free./$folder" "$(($1 * $2))"
done

if command -v apt-get >/dev/null; then
    say packages deb
    # shellcheck disable=SC2016
    state=$(dpkg-query --show --showformat '${db:Status-Status} ${Version}' lockgate 2>/dev/null)
    [ "${state%% *}" != installed ] || say package "${state#* }"
elif command -v rpm >/dev/null; then
    say packages rpm
    ! state=$(rpm --query --queryformat '%{VERSION}' lockgate 2>/dev/null) || say package "$state"
fi

program=$root/usr/bin/lockgate
[ ! -x "$program" ] || say version "$("$program" --version 2>&1)"
for file in $files "$root"/etc/lockgate/files/*; do
    file=${file#"$root"}
    [ -f "$root$file" ] || continue
    sum=$(sha256sum <"$root$file")
    say file "$file ${sum%% *} $(stat -c '%a %U %G %y' "$root$file")"
done
for mark in restart roll drain; do
    [ ! -e "$root/run/lockgate-$mark" ] || say mark "$mark"
done
! journal_is_needed || say needed_journal yes

timer=lockgate-scheduled-copy.timer
if [ -f "$root/etc/systemd/system/$timer" ]; then
    { systemctl --quiet is-active $timer && systemctl --quiet is-enabled $timer; } || say stopped_timer yes
fi

properties=LoadState,ActiveState,SubState,UnitFileState,MainPID,ExecMainStartTimestamp,StatusText
# Releases of systemd before 247 print whole seconds only.
systemctl show --timestamp=us+utc --property "$properties" lockgate 2>/dev/null ||
    systemctl show --property "$properties" lockgate 2>/dev/null
process=$(systemctl show --property MainPID --value lockgate 2>/dev/null)
[ "${process:-0}" = 0 ] || say running "$(readlink "/proc/$process/exe")"
# Port and state of all sockets; the columns follow from the length of addresses.
sockets() {
    [ ! -r "$1" ] || say sockets "$(cut -d : -f 3,4 "$1" | cut -c "1-4,$2" | sort -u | tr '\n' ,)"
}
sockets /proc/net/tcp 19-21
sockets /proc/net/tcp6 43-45
say probe "$(systemctl show --property Environment --value lockgate-probe 2>/dev/null)"

# From the files, because systemd does not read the drop-ins of a unit that is not installed yet.
[ ! -f "$root/etc/systemd/system/lockgate.service" ] || say own_unit yes
drop_ins() {
    for folder in etc run usr/lib; do
        cat "$root/$folder"/systemd/system/lockgate.service.d/*.conf "$root/$folder"/systemd/system/service.d/*.conf
    done 2>/dev/null
}
say overrides "$(drop_ins | grep -oE '^ *[A-Z][a-z][A-Za-z]* *=' | tr '=\n' '  ')"
say first_port "$(cat "$root/proc/sys/net/ipv4/ip_unprivileged_port_start" 2>/dev/null || echo 1024)"
folder=$(realpath -m "$root$data")
folder=${folder#"$root"}
say data "$folder"
while folder=${folder%/*} && [ -n "$folder" ]; do
    case $(stat -c '%U %G %a' "$root$folder" 2>/dev/null) in
        '' | *[1357] | *lockgate*) ;;
        *) say closed "$folder" ;;
    esac
done

config=$root/etc/lockgate/lockgate.toml
[ ! -f "$config" ] || { say config "" && cat "$config"; }
