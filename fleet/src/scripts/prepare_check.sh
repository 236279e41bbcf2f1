# shellcheck shell=sh disable=SC2154
# Comes before the Ansible role's check.sh. Writes the new files to $folder, which is in memory, and tests that $package can be installed.
rm -rf "$root$folder"
trap 'rm -rf "$root$folder"' EXIT
mkdir -m 700 "$root$folder" || exit 1
write_files || exit 1
report_removed_settings

is_installable() {
    problems=$(apt-get install --simulate --no-install-recommends "$root$package" 2>&1)
}

if [ "${package##*.}" = deb ] && ! is_installable; then
    # New machines may lack the lists of the packages that this one needs.
    apt-get update -qq >/dev/null 2>&1
    if ! is_installable; then
        problems=$(printf %s "$problems" | tr -s '\n ' ' ')
        printf 'problem: the package cannot be installed: %s\n' "${problems#*unmet dependencies: }"
        exit 0
    fi
fi
