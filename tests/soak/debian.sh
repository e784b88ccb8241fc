#!/usr/bin/env bash
# Installs, runs, upgrades and purges the Debian package: tests/soak/debian.sh FILE
#
# Needs root. It runs in namespaces of its own, with overlays on the system's directories, so the
# machine is not changed.
set -euo pipefail
if [ $# = 1 ]; then
    scratch=$(mktemp -d)
    trap 'rmdir "$scratch"' EXIT
    unshare --mount --net "$0" "$(realpath "$1")" "$scratch"
    exit
fi
package=$1 scratch=$2
mount -t tmpfs tmpfs "$scratch"
cp "$package" "$scratch/ringdove.deb"
for directory in etc usr var; do
    mkdir "$scratch/$directory" "$scratch/$directory-work"
    mount -t overlay overlay -o "lowerdir=/$directory,upperdir=$scratch/$directory,workdir=$scratch/$directory-work" /$directory
done
# An empty /run hides the machine's systemd from the scripts of the package.
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
ip link set lo up
cd "$scratch"
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
unit=/usr/lib/systemd/system/ringdove.service
node=
trap '[ -z "$node" ] || kill "$node"' EXIT

# Does what systemd would do with the unit.
start() {
    local user command
    user=$(sed -n 's/^User=//p' $unit)
    read -r -a command < <(sed -n 's/^ExecStart=//p' $unit)
    setpriv --reuid "$user" --regid "$user" --init-groups --reset-env "${command[@]}" &
    node=$!
    ringdove status --wait 30s
}

stop() {
    kill "$node"
    wait "$node"
    node=
}

# Small images tell dpkg to leave documentation out.
dpkg --path-include '/usr/share/*' --install ringdove.deb
ls /usr/share/man/man1/ringdove-put.1.gz /usr/share/bash-completion/completions/ringdove /usr/share/doc/ringdove/LICENSE-MIT
[ -z "$(dpkg --verify ringdove)" ]
[ "$(stat -c '%U %a' /var/lib/ringdove)" = "ringdove 700" ]
systemd-analyze verify $unit
start
ringdove put greeting hello
[ "$(ringdove get greeting)" = hello ]
stop

# The secret, set up as the comment in the configuration file says.
sed -n 's/^#   //p' /etc/ringdove.toml | sh -e
sed -i 's/^# secret-file/secret-file/' /etc/ringdove.toml
export RINGDOVE_SECRET_FILE=$scratch/secret
install -m 600 /etc/ringdove.secret "$RINGDOVE_SECRET_FILE"

# An upgrade keeps the settings and the data.
dpkg --install ringdove.deb
grep '^secret-file' /etc/ringdove.toml
start
[ "$(ringdove get greeting)" = hello ]
stop

dpkg --purge ringdove
[ ! -e /usr/bin/ringdove ]
[ ! -e /etc/ringdove.toml ]
[ -d /var/lib/ringdove/shard-0 ]
