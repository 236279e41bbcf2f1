# shellcheck shell=sh disable=SC2154
# Installs $package, also over another build of its version. Existing configurations stay, and other services are not restarted.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
file=${root:-}$package

install_deb() {
    set --
    # apt may take another build of the same version for a downgrade.
    # shellcheck disable=SC2016
    if [ "$(dpkg-query --show --showformat '${Version}' lockgate)" = "$(dpkg-deb --field "$file" Version)" ]; then
        set -- --reinstall --allow-downgrades
    fi
    apt-get install --yes -qq --no-install-recommends -o DPkg::Lock::Timeout=600 "$@" \
        -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$file"
}

install_rpm() {
    if [ "$(rpm --query lockgate)" = "$(rpm --query --package "$file")" ]; then
        rpm --upgrade --replacepkgs --replacefiles "$file"
    elif command -v dnf; then
        dnf install --assumeyes --quiet --nogpgcheck "$file"
    elif command -v zypper; then
        zypper --non-interactive --no-gpg-checks install --allow-unsigned-rpm "$file"
    else
        yum install --assumeyes --quiet --nogpgcheck "$file"
    fi
}

install_package() {
    case $package in
        *.deb) install_deb ;;
        *) install_rpm ;;
    esac
}

output=$(install_package 2>&1) || {
    printf '%s\n' "$output" | tail -n 15 >&2
    exit 1
}
