# Runs before the commands of every page. It ends the page's nodes when the test ends.
# shellcheck shell=bash
status=0
trap 'status=$?; kill -KILL $(jobs -p) 2>/dev/null || true; wait; [ $status = 0 ] || tail -n 20 nodes.log >&2' EXIT

# No page builds anything here: the test binary is on the PATH already, and `.ci/soak install` runs
# the real installation.
cargo() {
    [ "$*" = "install --locked --path ." ] || { echo "a page may not run: cargo $*" >&2; return 1; }
}

# Stands in for systemd: runs the `ExecStart` of the service that the page on operating sets up.
systemctl() {
    if [ "$1" = stop ] || [ "$1" = restart ]; then
        kill "$SERVICE"
        wait "$SERVICE"
    fi
    if [ "$1" != stop ]; then
        read -r -a start < <(sed -n 's,^ExecStart=/usr/local/bin/,,p' ringdove.service)
        "${start[@]}" >>nodes.log 2>&1 &
        SERVICE=$!
    fi
}
