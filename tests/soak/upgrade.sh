#!/usr/bin/env bash
# Upgrades three nodes of the previous release one at a time, while a client writes:
#
#   tests/soak/upgrade.sh OLD_BINARY NEW_BINARY
#
# What the old release stored or handed out (values, siblings, TTLs, deletes, a context, a token, a
# backup, an export) must hold in every mix of releases, for the commands of both. A node can go
# back until the protocol is switched, and not afterwards. Between two releases with the same
# protocol there is no switch, so a node can always go back.
set -euo pipefail
# shellcheck source=tests/soak/upgrade_steps.sh
source "$(dirname "$0")/upgrade_steps.sh"

# Lists each acknowledged write. One node is down at a time, so most are; a write in flight at that
# node may have no answer.
keep_writing() {
    local number
    for number in $(seq 100000); do
        [ ! -e enough ] || return 0
        if "$OLD" --endpoint "$SEEDS" put "live-$number" "$number" >/dev/null 2>>writer.log; then
            printf 'live-%s\t%s\n' "$number" "$number" >>acknowledged.tsv
        fi
    done
}
has_written() { [ "$(wc -l <acknowledged.tsv)" -ge "$1" ]; }

protocol_of() { "$1" --version | sed -n 's/^protocol \([0-9]*\).*/\1/p'; }
switches=$([ "$(protocol_of "$OLD")" != "$(protocol_of "$NEW")" ] && echo true || echo false)
counted=0
# count PEER: adds to one counter with the command line and with Redis commands, which take other paths.
count() {
    local reply
    counted=$((counted + 2))
    at "$1" counter add hits >/dev/null
    reply=$(printf '%s\n' 'SET s 1' 'EXPIRE s 99' 'SET s 2 KEEPTTL GET' 'DEL s' 'INCR hits' |
        REDISCLI_AUTH=$(cat writer) redis-cli --tls --insecure -p "${PORT[$1]}" | xargs)
    expect "Redis commands" "OK 1 1 1 $counted" echo "$reply"
}

# check ROUND
check() {
    local peer RINGDOVE
    for RINGDOVE in "$OLD" "$NEW"; do
        for peer in 0 1 2; do
            has_old_data $peer all
            at $peer put latest "$1 $peer $RINGDOVE" -w all --strict >/dev/null
            count $peer
            expect "a new write" "$1 $peer $RINGDOVE" at $(((peer + 1) % 3)) get latest -r one
        done
    done
}
# old_refuses COMMAND ...: the old release fails on data of a switched cluster. Where it reads the ring
# before the directory's format, it fails on the ring's protocol.
old_refuses() { refuses "use a later release\|of another version\|ring is none" "$OLD" "$@"; }
# restart PEER BINARY, while the writer goes on.
restart() {
    stop_peer "$1"
    eventually "writes go on while a node is down" has_written $(($(wc -l <acknowledged.tsv) + 20))
    RINGDOVE=$2 start_peer "$1"
    all_see_each_other
}
# replace PEER BINARY: wipes a node, which joins again and copies from the others.
replace() {
    stop_peer "$1"
    rm -r "${NAMES[$1]}"
    RINGDOVE=$2 start_peer "$1"
    at "$1" status --wait 2m >/dev/null
    "$NEW" --endpoint "127.0.0.1:${PORT[$1]}" resume --wait 2m >/dev/null
    all_see_each_other
    reads_back "$1" words.tsv one
}

say "three nodes of the old release"
found_old_cluster 2000
all_see_each_other
"$OLD" token new --role write >writer
at 0 export >export.jsonl

touch acknowledged.tsv
keep_writing &
# The writer is listed with the peers, so that it is ended with them.
PIDS[3]=$!
for peer in 0 1 2; do
    say "${NAMES[peer]} is upgraded"
    RINGDOVE_HOLD_PROTOCOL=$((peer == 0)) restart $peer "$NEW"
    [ $peer = 2 ] || ! $switches || eventually "the old member is named" says 0 "cyd runs\? an older release"
    check $peer
done

say "ann holds the switch, and bob tries the old release again"
! $switches || eventually "the holding member is named" says 2 "ann runs with --hold-protocol"
restart 1 "$OLD"
say "a node of each release is replaced"
replace 1 "$OLD"
replace 2 "$NEW"
check back
"$NEW" --endpoint "$SEEDS" bucket set pages --coordinator any
restart 1 "$NEW"

say "the protocol is switched"
restart 0 "$NEW"
for peer in 0 1 2; do eventually "the switch" is_switched $peer; done
check switched
touch enough
wait "${PIDS[3]}"
PIDS[3]=""

say "all nodes run the new release"
RINGDOVE=$NEW
for peer in 0 1 2; do reads_back $peer acknowledged.tsv all; done
resolve_with_old_context
"$NEW" verify backup
at 0 delete w1
# The conflict has been resolved since the export, and must stay so.
at 0 import export.jsonl --skip-existing
reads_back 1 words.tsv all

if $switches; then
    say "the old release is refused"
    "$OLD" start --name dee --listen 127.0.0.1:0 --seeds "$SEEDS" --data dee --pages . >dee.log 2>&1 &
    PIDS[3]=$!
    eventually "the old node says why it cannot join" grep -q "refuses the older release of this node" dee.log
    eventually "the members say why" says 0 "dee .* too old"
    stop_peer 2
    old_refuses start --listen 127.0.0.1:0 --data cyd --pages .
    "$NEW" backup switched --data cyd
    old_refuses restore switched --data restored
    old_refuses --endpoint "$SEEDS" import cyd
else
    say "the old release still opens a directory"
    stop_peer 2
    RINGDOVE=$OLD
fi
start_peer 2
all_see_each_other
reads_back 2 words.tsv all
echo "$(wc -l <acknowledged.tsv) writes were acknowledged during the upgrade, and none was lost"
