#!/usr/bin/env bash
# Measures a join: how long it takes without data, and how it delays requests with data and load.
# With two binaries, their clusters are measured in turns.
#
#   tools/bench/join.sh NODES BINARY [SECOND_BINARY]
#
# ROUNDS   how often each is measured; the tables have the medians (3)
# KEYS     the keys of 100 bytes in the join under load; 0 skips that join (100000)
# RATE     the requests per second in that join, half of them reads (10000)
# WINDOW   the seconds of one latency measurement (2)
# LIMIT    the seconds after which a join is given up (600)
# PORT     the first of NODES + 1 free ports on loopback (7411)
#
# A join lasts from the start of the new node until no replica moves and no old copy is left. That
# includes one second in which the leader waits for further new nodes.
set -euo pipefail
export LC_ALL=C

fail() { echo "error: $*" >&2; exit 1; }

if [ $# -lt 2 ] || [ $# -gt 3 ] || ! [[ $1 =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: tools/bench/join.sh NODES BINARY [SECOND_BINARY]" >&2
    exit 2
fi
count=$1
binaries=("${@:2}")
names=(first second)
for binary in "${binaries[@]}"; do
    command -v "$binary" >/dev/null || fail "$binary is not a program; build one with cargo build --release"
done
: "${ROUNDS:=3}" "${KEYS:=100000}" "${RATE:=10000}" "${WINDOW:=2}" "${LIMIT:=600}" "${PORT:=7411}"
for name in ROUNDS RATE WINDOW LIMIT PORT; do
    [[ ${!name} =~ ^[1-9][0-9]*$ ]] || fail "$name must be a whole number from 1"
done
[[ $KEYS =~ ^(0|[1-9][0-9]*)$ ]] || fail "KEYS must be a whole number"

seeds=$(seq -s, -f '127.0.0.1:%.0f' "$PORT" $((PORT + count - 1)))
home=$(mktemp -d)
nodes=()

# Ends only the processes started here, by their IDs.
end_cluster() {
    if [ ${#nodes[@]} -gt 0 ]; then
        { kill -KILL "${nodes[@]}" && wait "${nodes[@]}"; } 2>/dev/null || true
    fi
    nodes=()
    rm -rf "$home/cluster"
}
trap 'end_cluster; rm -rf "$home"' EXIT

# One client for both binaries, so that only the nodes differ.
client() { "${binaries[0]}" --endpoint "127.0.0.1:$PORT" "$@"; }

# start_node BINARY
start_node() {
    local port=$((PORT + ${#nodes[@]}))
    "$1" start --name "n$port" --listen "127.0.0.1:$port" --seeds "$seeds" --data "$home/cluster/$port" \
        --pages "$home/cluster" >>"$home/cluster/log" 2>&1 &
    nodes+=($!)
}

give_up() {
    tail -n 10 "$home/cluster/log" >&2
    fail "$@"
}

# start_cluster BINARY
start_cluster() {
    mkdir "$home/cluster"
    for _ in $(seq "$count"); do start_node "$1"; done
    "${binaries[0]}" --endpoint "$seeds" status --wait 2m >/dev/null || give_up "the cluster did not start"
    # A new leader waits a moment before it decides a ring.
    sleep 2
    kill -0 "${nodes[@]}" 2>/dev/null || give_up "a node has ended; are the ports from $PORT free?"
}

epoch() { client ring -o json | sed 's/^{"epoch":\([0-9]*\).*/\1/'; }

# Whether the new node holds partitions, and nothing is left to do for any partition.
has_joined() {
    client ring -o json >"$home/ring" &&
        grep -q "\"owners\":\[[^]]*\"n$((PORT + count))\"" "$home/ring" &&
        ! grep -qE '"change":"[^"]|"(goal|former)":\["' "$home/ring"
}

# join BINARY COMMAND...: starts a node, and repeats the command until it has joined. Sets `joined`
# to the seconds and the rings that this took.
join() {
    local before began=$EPOCHREALTIME end=$((SECONDS + LIMIT))
    before=$(epoch)
    start_node "$1"
    until has_joined; do
        [ $SECONDS -lt $end ] || give_up "the join took more than $LIMIT s"
        "${@:2}"
    done
    joined="$(awk -v a="$began" -v b="$EPOCHREALTIME" 'BEGIN { printf "%.1f", b - a }') $(($(epoch) - before))"
}

fill() {
    awk -v keys="$KEYS" 'BEGIN { for (key = 0; key < keys; key++) printf "key-%010d\t%0100d\n", key, key }' |
        client put --lines - -b bench >"$home/filled" 2>&1 || give_up "the keys were not written: $(cat "$home/filled")"
}

# window FILE: appends the p50 and p99 in ms of reads and of writes, and the number of requests
# without success.
window() {
    # Failed requests give an exit code too, and are a result here.
    client bench -o json --connections 16 --keys "$KEYS" --rate "$RATE" --seconds "$WINDOW" >"$home/window" || true
    grep -q '"p50_us"' "$home/window" || give_up "no request was answered"
    grep -oE '"(p50_us|p99_us|unknown|failed)":[0-9]+' "$home/window" | cut -d: -f2 | paste -s |
        awk '{ print $1 / 1000, $2 / 1000, $3 / 1000, $4 / 1000, $5 + $6 }' >>"$1"
}

# median FILE COLUMN; largest FILE COLUMN
sorted() { cut -d' ' -f"$2" "$1" | sort -g; }
median() { sorted "$@" | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }
largest() { sorted "$@" | tail -n 1; }

# latencies FILE: the cells of a row for these windows.
latencies() {
    printf '%.1f | ' "$(median "$1" 1)" "$(median "$1" 2)" "$(median "$1" 3)" "$(median "$1" 4)"
    awk '{ if ($2 > worst) worst = $2; if ($4 > worst) worst = $4; failed += $5 } END { printf "%.1f | %d |", worst, failed }' "$1"
}

for round in $(seq "$ROUNDS"); do
    for at in "${!binaries[@]}"; do
        binary=${binaries[at]} results=$home/${names[at]}
        start_cluster "$binary"
        join "$binary" sleep 0.1
        end_cluster
        echo "$joined" >>"$results.empty"
        echo "round $round, ${names[at]}, empty: ${joined% *} s, ${joined#* } rings" >&2
        [ "$KEYS" -gt 0 ] || continue
        start_cluster "$binary"
        fill
        for _ in 1 2 3; do window "$results.before"; done
        join "$binary" window "$results.during"
        end_cluster
        echo "$joined" >>"$results.loaded"
        echo "round $round, ${names[at]}, under load: ${joined% *} s, ${joined#* } rings" >&2
    done
done

echo "| binary | join to $count nodes | seconds | longest | rings |"
echo "|---|---|---|---|---|"
for name in "${names[@]:0:${#binaries[@]}}"; do
    for kind in "empty:empty" "loaded:$KEYS keys, $RATE requests/s"; do
        file=$home/$name.${kind%%:*}
        [ ! -e "$file" ] || echo "| $name | ${kind#*:} | $(median "$file" 1) | $(largest "$file" 1) | $(median "$file" 2) |"
    done
done
[ "$KEYS" -gt 0 ] || exit 0
echo
echo "| binary | windows of $WINDOW s | read p50 ms | read p99 ms | write p50 ms | write p99 ms | worst p99 ms | failed |"
echo "|---|---|---|---|---|---|---|---|"
for name in "${names[@]:0:${#binaries[@]}}"; do
    for when in before during; do
        echo "| $name | $when the join | $(latencies "$home/$name.$when")"
    done
done
