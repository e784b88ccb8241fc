# What stands before the commands of a page: nodes end with the test.
# shellcheck shell=bash
status=0
trap 'status=$?; kill -KILL $(jobs -p) 2>/dev/null || true; wait; [ $status = 0 ] || tail -n 20 nodes.log >&2' EXIT

# No page builds anything here: the binary of the tests is on the PATH already, and `.ci/soak install` runs the real installation.
cargo() {
    [ "$*" = "install --locked --path ." ] || { echo "a page may not run: cargo $*" >&2; return 1; }
}

# The service that the page about operating sets up: what its `ExecStart` says, without systemd.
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
