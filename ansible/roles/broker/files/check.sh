# shellcheck shell=sh disable=SC2154
# Lets the program that is going to run check a change of this host, for the role and for `lockgate fleet`. That is the one in $package,
# or else $program. $folder has the new files; without them, the present ones are checked. With may_move=yes, the URL may change.
# Prints lines that begin with "problem: " or "warning: ", and "another program" if the installed one differs.
set -u
root=${root:-}
present=$root/etc/lockgate
new=$root$folder
program=$root$program
unpacked=$root/usr/bin/.lockgate-check
copy=lockgate-scheduled-copy.env
trap 'rm -rf "$root$folder" "$unpacked"' EXIT

if [ -n "$package" ]; then
    program=$unpacked
    case $package in
        # The paths begin with ./ in a package of dpkg-deb, but not in one of `lockgate init`.
        *.deb) dpkg-deb --fsys-tarfile "$root$package" | tar -xO --no-anchored usr/bin/lockgate >"$program" ;;
        *) rpm2cpio "$root$package" | cpio --quiet --extract --to-stdout ./usr/bin/lockgate >"$program" ;;
    esac
    chmod 700 "$program"
    if [ ! -s "$program" ]; then
        echo "warning: the program cannot be unpacked from $package, so only an installed one checks the change"
        program=$root/usr/bin/lockgate
    fi
fi
if [ ! -s "$program" ]; then
    echo "warning: the settings are not checked, because lockgate is not installed yet"
    exit 0
fi
if ! output=$("$program" --version 2>&1); then
    echo "problem: the program does not run on this machine: $(printf %s "$output" | tr '\n' ' ')"
    exit 0
fi

# An outage of the backup must not hold up other changes.
copy_failure=problem
if [ -f "$new/$copy" ] && [ -f "$present/$copy" ] && [ "$(sha256sum <"$new/$copy")" = "$(sha256sum <"$present/$copy")" ]; then
    copy_failure=warning
fi

if [ -f "$new/lockgate.toml" ]; then
    # The settings name the paths that the files will have.
    paths="s|/etc/lockgate/files/|$new/files/|g"
    for secret in broker.keytab metrics.token; do
        [ ! -f "$new/$secret" ] || paths="$paths; s|/etc/lockgate/secrets/$secret|$new/$secret|g"
    done
    for file in lockgate.toml environment $copy; do
        [ ! -f "$new/$file" ] || sed -i "$paths" "$new/$file"
    done
else
    new=$present
    copy_failure=warning
fi

config=$new/lockgate.toml
[ -f "$config" ] || exit 0

run() { # file with variables, arguments
    variables=$new/$1
    shift
    output=$(systemd-run --quiet --pipe --wait --collect --property "EnvironmentFile=-$variables" "$program" "$@" 2>&1 </dev/null)
    status=$?
}

report() { # kind of a failure
    if [ "$status" != 0 ] && ! printf '%s\n' "$output" | grep -qv -e '^warning: ' -e '^$'; then
        echo "$1: the check exited with status $status"
    fi
    printf '%s\n' "$output" | sed "s/^lockgate: //; s|$folder|/etc/lockgate|g" | while IFS= read -r line; do
        case $line in
            '') ;;
            'warning: '* | 'another program') printf '%s\n' "$line" ;;
            *'.toml line '*': invalid TOML'*)
                # The user cannot look at the new file.
                number=${line#*.toml line }
                printf '%s: %s. That line begins with: %s\n' "$1" "$line" "$(sed -n "${number%%:*}{s/ *=.*//;p}" "$config")"
                ;;
            *) [ "$status" = 0 ] || printf '%s: %s\n' "$1" "$line" ;;
        esac
    done
}

set -- "$config" --installed "$root/usr/bin/lockgate"
[ "${may_move:-no}" = yes ] || set -- "$@" --replaces "$present/lockgate.toml"
! systemctl --quiet is-active lockgate 2>/dev/null || set -- "$@" --active
! systemctl --quiet is-enabled lockgate 2>/dev/null || set -- "$@" --enabled
unit=$root/etc/systemd/system/lockgate.service
! grep -qs '^ *Environment' "$unit" "$unit".d/*.conf || set -- "$@" --partial-environment
run environment check-change broker "$@"

# Earlier releases exit with this status for a command or a flag that they lack.
if [ "$status" = 2 ]; then
    echo "warning: this release of lockgate checks only the settings and the bucket, but no keys and no change of the cluster's URL"
    case $* in
        *--partial-environment) ;;
        *) run environment check-config --bucket "$config" ;;
    esac
    [ "$status" != 2 ] || run environment check-config "$config"
    report problem
    exit 0
fi
report problem

if [ -f "$new/$copy" ]; then
    run $copy check-change copy
    report $copy_failure
fi
