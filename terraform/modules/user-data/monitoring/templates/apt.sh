export DEBIAN_FRONTEND=noninteractive
add() {
  dpkg --force-confold --configure --pending
  apt-get -qq update
  apt-get -qq install --no-install-recommends -o DPkg::Lock::Timeout=600 -o DPkg::Options::=--force-confold "$@" || {
    echo "Cannot install $*. The monitoring machine needs access to package repositories on ports 80 and 443." >&2
    exit 1
  }
}
