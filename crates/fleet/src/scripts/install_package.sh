# shellcheck shell=sh disable=SC2154
# Installs $package. Existing configurations stay, and other services are not restarted.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
install_package() {
    case $package in
        *.deb)
            apt-get install --yes -qq --no-install-recommends -o DPkg::Lock::Timeout=600 \
                -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$root$package"
            ;;
        *)
            if command -v dnf; then
                dnf install --assumeyes --quiet --nogpgcheck "$root$package"
            elif command -v zypper; then
                zypper --non-interactive --no-gpg-checks install --allow-unsigned-rpm "$root$package"
            else
                yum install --assumeyes --quiet --nogpgcheck "$root$package"
            fi
            ;;
    esac
}
output=$(install_package 2>&1) || {
    printf '%s\n' "$output" | tail -n 15 >&2
    exit 1
}
