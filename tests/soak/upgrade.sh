#!/usr/bin/env bash
# Upgrades three nodes one at a time while a client writes:
#
#   tests/soak/upgrade.sh OLD_BINARY NEW_BINARY
#
# What the old release stored or handed out (values, siblings, TTLs, deletes, a context, a token, a
# backup, an export) must hold in every mix of releases, for the commands of both. A node can go
# back until the protocol is switched, and not afterwards; to the first release it never can.
# Between two releases with the same protocol there is no switch, so a node can always go back.
set -euo pipefail
OLD=$(realpath "$1")
NEW=$(realpath "$2")
RINGDOVE=$OLD
# shellcheck source=tools/peers.sh
source "$(dirname "$0")/../../tools/peers.sh"
cd "$HOME_DIR"

# expect WHAT EXPECTED COMMAND ...: compares the output of a command, which may fail.
expect() {
    local what=$1 expected=$2 printed
    shift 2
    printed=$("$@") || true
    [ "$printed" = "$expected" ] || { echo "$what: expected '$expected', got '$printed'" >&2; exit 1; }
}

exit_code() { "$@" >/dev/null 2>&1 && echo 0 || echo $?; }
siblings() { at "$1" get "$2" --all -r all | sort | xargs; }
# reads_back PEER FILE: every key of a table has its value on all replicas.
reads_back() { cut -f 1 "$2" | at "$1" get --lines - -r all | cmp - "$2"; }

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

has_types=$("$OLD" counter --help >/dev/null 2>&1 && echo true || echo false)
# The first release has no secrets, tokens, TTLs, backups, exports or `status --wait`.
is_first=$("$OLD" secret --help >/dev/null 2>&1 && echo false || echo true)
! $is_first || all_see_each_other() { "$NEW" --endpoint "$SEEDS" status --wait 1m >/dev/null; }
# Before the switch, a setting is refused unless the old release has it.
setting_exit=$("$OLD" bucket set --help 2>&1 | grep -- --coordinator >/dev/null && echo 0 || echo 7)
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
            reads_back $peer words.tsv
            expect "a deleted key" 3 exit_code at $peer get deleted -r all
            expect "siblings" "milk tea" siblings $peer conflict
            if ! $is_first; then
                expect "the expiry time" "$expires" expiry $peer
                expect "a token" v1 env -u RINGDOVE_SECRET_FILE "$RINGDOVE" --endpoint "127.0.0.1:${PORT[peer]}" get w1 --token-file token
            fi
            at $peer put latest "$1 $peer $RINGDOVE" -w all --strict >/dev/null
            ! $has_types || count $peer
            expect "a new write" "$1 $peer $RINGDOVE" at $(((peer + 1) % 3)) get latest -r one
        done
    done
}
# says PEER TEXT: checks that the new release's doctor prints this.
says() { "$NEW" --endpoint "127.0.0.1:${PORT[$1]}" doctor -o json | grep -- "$2"; }
is_switched() { ! says "$1" 'older-release\|protocol-held\|switch-waits' && sees_up "$1" 3; }
# refuses COMMAND ...: checks that the old release fails after the protocol was switched. Where it reads
# the ring before the directory's format, it fails on the ring's protocol.
refuses() {
    if timeout 20 "$OLD" "$@" >refused.log 2>&1 || ! grep -q "use a later release\|of another version\|ring is none" refused.log; then
        echo "the old release did not refuse: $*" >&2
        cat refused.log >&2
        exit 1
    fi
}
stop_peer() {
    kill "${PIDS[$1]}"
    wait "${PIDS[$1]}"
}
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
    cut -f 1 words.tsv | at "$1" get --lines - -r one | cmp - words.tsv
}
expiry() { at "$1" get session -r all -o json | grep -o '"expires[a-z_]*":[^,}]*'; }

say "three nodes of the old release"
if ! $is_first; then
    "$OLD" secret new >secret
    export RINGDOVE_SECRET_FILE=$HOME_DIR/secret
    "$OLD" token new --role read >token
    "$OLD" token new --role write >writer
fi
for peer in 0 1 2; do start_peer $peer; done
all_see_each_other
seq 2000 | sed 's/.*/w&\tv&/' >words.tsv
at 0 put --lines words.tsv
at 0 put deleted soon
at 1 delete deleted
at 0 put conflict tea --blind
at 1 put conflict milk --blind
context=$(at 0 get conflict -r all -o json | sed 's/.*"context":"\([^"]*\)".*/\1/') || [ $? = 4 ]
if ! $is_first; then
    at 2 put session open --ttl 1d
    expires=$(expiry 0)
    at 0 export >export.jsonl
    "$OLD" backup backup --data "${NAMES[0]}"
fi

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
if $is_first; then
    # A later release upgrades format 1 as soon as it opens the directory.
    stop_peer 1
    refuses start --listen 127.0.0.1:0 --data bob --pages .
    RINGDOVE=$NEW start_peer 1
    all_see_each_other
else
        restart 1 "$OLD"
    say "a node of each release is replaced"
    replace 1 "$OLD"
    replace 2 "$NEW"

fi
check back
expect "a setting before the switch" "$setting_exit" exit_code "$NEW" --endpoint "$SEEDS" bucket set pages --coordinator any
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
for peer in 0 1 2; do reads_back $peer acknowledged.tsv; done
at 1 put conflict "tea, milk" --context "$context"
expect "a write with an old context" "tea, milk" siblings 2 conflict
at 0 put visits 5
at 1 counter add visits 2
RINGDOVE=$OLD expect "a counter, to an old client" 7 at 2 get visits
if ! $is_first; then
    "$NEW" verify backup
    at 0 delete w1
    at 0 import export.jsonl
fi
reads_back 1 words.tsv

if $switches; then
    say "the old release is refused"
    "$OLD" start --name dee --listen 127.0.0.1:0 --seeds "$SEEDS" --data dee --pages . >dee.log 2>&1 &
    PIDS[3]=$!
    eventually "the old node says why it cannot join" grep -q "has switched to protocol" dee.log
    eventually "the members say why" says 0 "dee .* too old"
    stop_peer 2
    refuses start --listen 127.0.0.1:0 --data cyd --pages .
    if ! $is_first; then
        "$NEW" backup switched --data cyd
        refuses restore switched --data restored
        refuses --endpoint "$SEEDS" import cyd
    fi
else
    say "the old release still opens a directory"
    stop_peer 2
    RINGDOVE=$OLD
fi
start_peer 2
all_see_each_other
reads_back 2 words.tsv
echo "$(wc -l <acknowledged.tsv) writes were acknowledged during the upgrade, and none was lost"
