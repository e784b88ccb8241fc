#!/usr/bin/env bash
# Upgrades three nodes whose protocol is too old for a rolling upgrade:
#
#   tests/soak/full_stop.sh OLD_BINARY NEW_BINARY [--held]
#
# With --held the old cluster is founded with --hold-protocol, so that it never switches. The new
# release must refuse to start beside an old member and change nothing, open all data after a full
# stop, serve while one member stays down, and refuse that member until it is upgraded.
set -euo pipefail
# shellcheck source=tests/soak/upgrade_steps.sh
source "$(dirname "$0")/upgrade_steps.sh"
case ${3:-} in
    --held) hold=1 ;;
    "") hold=0 ;;
    *) echo "unknown argument: $3" >&2; exit 2 ;;
esac

# The names and contents of all files in a directory, but for the space that a node reserves when it locks one.
fingerprint() { find "$1" ! -name notes.spare | sort | cksum && find "$1" -type f ! -name notes.spare -exec cksum {} + | sort; }
# new_refuses PATTERN FLAG ...: the new release does not start on ann's directory, and leaves it as it is.
new_refuses() {
    local before
    before=$(fingerprint ann)
    refuses "$1" "$NEW" start --name ann --listen "127.0.0.1:${PORT[0]}" --seeds "$SEEDS" \
        --data "$HOME_DIR/ann" --pages "$HOME_DIR" "${@:2}"
    expect "the files after a refused start" "$before" fingerprint ann
}
stop_all() { for peer in 0 1 2; do stop_peer $peer; done; }
# Checks a cluster of three new nodes.
is_upgraded() {
    all_see_each_other
    for peer in 0 1 2; do
        eventually "the switch" is_switched $peer
        has_old_data $peer all
    done
    at 0 counter add hits 2 >/dev/null
    expect "a counter" 2 at 2 counter get hits -r all
}

say "three nodes of the old release"
RINGDOVE_HOLD_PROTOCOL=$hold found_old_cluster 300

say "a rolling restart by mistake is refused"
stop_peer 0
new_refuses "Stop all nodes and start them with this release"
RINGDOVE_HOLD_PROTOCOL=$hold start_peer 0
for peer in 0 1 2; do eventually "the old release runs again" at $peer put again yes -w all --strict; done
has_old_data 0 all

say "a full stop"
stop_all
new_refuses hold-protocol --hold-protocol
mkdir stopped
cp --archive ann bob cyd ringdove-*.page stopped
RINGDOVE=$NEW
for peer in 0 1 2; do start_peer $peer; done
is_upgraded
stop_all

say "a full stop after which cyd stays down"
# With their restore-detection files, the copies continue as the nodes that were stopped.
rm -r ann bob cyd ringdove-*.page
mv stopped/* .
for peer in 0 1; do start_peer $peer; done
for peer in 0 1; do
    eventually "two members serve" at $peer put meanwhile written --strict
    has_old_data $peer quorum
done

say "cyd returns with the old release, and is refused"
RINGDOVE=$OLD start_peer 2
for peer in 0 1; do
    eventually "doctor names cyd" says $peer 'release-too-old[^}]*cyd'
    sees_up $peer 2
    has_old_data $peer quorum
done
stop_peer 2

say "cyd is upgraded, and the protocol is switched"
start_peer 2
is_upgraded
expect "a write that cyd has missed" written at 2 get meanwhile -r all

if [ $hold = 1 ]; then
    # A held cluster is one of the previous release, whose clients keep working.
    RINGDOVE=$OLD has_old_data 0 all
else
    say "an old client is refused"
    refuses "upgrade this client" "$OLD" --endpoint "127.0.0.1:${PORT[0]}" get w1
fi

if [ -d backup ]; then
    say "ann is restored from a backup of the old release"
    stop_peer 0
    rm -r ann
    "$NEW" restore backup --data ann
    start_peer 0
    all_see_each_other
    at 0 resume --wait 2m >/dev/null
    all_see_each_other
    has_old_data 0 all
    expect "a write after the backup" written at 0 get meanwhile -r all
fi
resolve_with_old_context
echo "the cluster was upgraded with a full stop, and nothing was lost"
