# shellcheck shell=sh
export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin" LC_ALL=C TZ=UTC0
root=
# What comes before this line is from the user's own shell, such as a greeting in .bashrc.
echo lockgate-output
# Replaces files. Each line of standard input is: path, mode, group, content in base64. A mode of - removes the file. Files are
# complete at any time, and secrets are never in the arguments of a program.
write_files() {
    while read -r path mode group content; do
        target=$root$path
        if [ "$mode" = - ]; then
            # A broker that has read the file must be restarted, but a missing file has no time.
            : >"$root/run/lockgate-removed"
            rm -f "$target"
            continue
        fi
        (umask 022 && mkdir -p "${target%/*}") &&
            (umask 077 && printf %s "$content" | base64 -d >"$target.new") &&
            chown "root:$group" "$target.new" &&
            chmod "$mode" "$target.new" &&
            mv -f "$target.new" "$target" || return 1
    done
}
