#!/usr/bin/env bash
# How long requests take while nodes stop, are slow, come back and join, and when there are too many
# requests.
#
#   tools/bench/stress.sh [SECONDS] [ROUNDS]      5 3
#
# Three nodes, and a fourth that joins. Each round first measures how many requests the nodes can
# take, and then has an open loop with half as many. For the overload the nodes get a quarter of one
# processor and the client all others, so that it can send four times what they can take. Each line
# of the tables is the median of all rounds.
#
# Expect high latencies in the overload, because the limits count requests: load shedding begins only
# when a connection has had more than 256 in flight for a second.
#
# RINGDOVE   the binary of the nodes; an optimised one is built when it is unset
# CLIENT     the binary that measures (the same)
# PORTS      four free ports on loopback
set -euo pipefail
cd "$(dirname "$0")/../.."
LENGTH=${1:-5}
ROUNDS=${2:-3}
if [ -z "${RINGDOVE:-}" ]; then
    cargo build --quiet --profile dist --bin ringdove
    export RINGDOVE=${CARGO_TARGET_DIR:-target}/dist/ringdove
fi
CLIENT=${CLIENT:-$RINGDOVE}
PORTS=${PORTS:-7411 7412 7413 7414}
source tools/peers.sh
NAMES+=(dan)
PIDS+=("")
PROCESSORS=$(taskset -pc $$ | sed 's/.* //' | tr , '\n' | while IFS=- read -r from to; do seq "$from" "${to:-$from}"; done | paste -sd ,)
RESULTS=$(mktemp)
MEASURED=$(mktemp)
SPINNING=()
trap '[ ${#SPINNING[@]} = 0 ] || kill "${SPINNING[@]}"; end_peers; rm -f "$RESULTS" "$MEASURED"' EXIT

# field NAME [reads|writes]: prints a field of the last measurement.
field() {
    sed "s/.*\"${2:-seconds}\"://" "$MEASURED" | grep -o "\"$1\":[0-9.]*" | sed -n '1s/.*://p'
}

# bench FLAGS ...: measures. Some requests may fail while a node stops, so only a missing result is
# an error.
bench() {
    taskset -c "${CLIENT_ON:-$PROCESSORS}" "$CLIENT" --endpoint "$SEEDS" bench --keys 100000 --seconds "$LENGTH" -o json "$@" >"$MEASURED" \
        2>"$HOME_DIR/bench.log" || [ -s "$MEASURED" ] || { cat "$HOME_DIR/bench.log" >&2; exit 1; }
}

# under CASE: measures at half of the capacity. Records the percentiles in microseconds, and how
# many requests of a million failed.
under() {
    bench --connections 16 --rate $((CAPACITY / 2))
    echo "$1 $(field p50_us reads) $(field p99_us reads) $(field p50_us writes) $(field p99_us writes)" \
        "$((($(field failed) + $(field unknown)) * 1000000 / $(field due)))" | tee -a "$RESULTS" >&2
}

# nodes_on PROCESSORS
nodes_on() {
    for peer in 0 1 2; do taskset -apc "$1" "${PIDS[$peer]}" >/dev/null; done
}

# over TIMES: 1 is a closed loop with as many requests in flight as are useful. Other values are
# multiples of its rate.
over() {
    local CLIENT_ON=${PROCESSORS#*,}
    if [ "$1" = 1 ]; then
        bench --connections 64 --warm 1 --in-flight 16
        MOST=$(field per_second | cut -d . -f 1)
        echo "most $MOST" | tee -a "$RESULTS" >&2
    else
        bench --connections 64 --warm 2 --rate $((MOST * $1))
    fi
    echo "over-$1 $(($(field per_second | cut -d . -f 1) * 1000 / MOST)) $(field p99_us reads) $(field p99_us writes)" \
        "$(($(field overloaded) * 1000000 / $(field due)))" \
        "$((($(field failed) + $(field unknown) - $(field overloaded)) * 1000000 / $(field due)))" | tee -a "$RESULTS" >&2
}

# spin PROCESSOR POLICY: starts a busy loop, with this scheduling policy of chrt.
spin() {
    timeout $((LENGTH * 3 + 60)) chrt "$2" 0 taskset -c "$1" sh -c 'while :; do :; done' &
    SPINNING+=($!)
}

kill_peer() {
    kill -KILL "${PIDS[$1]}"
    wait "${PIDS[$1]}" 2>/dev/null || true
    PIDS[$1]=""
}

# slow_down PROCESS: stops and continues it, 50 ms each.
slow_down() {
    while kill -STOP "$1" 2>/dev/null && sleep 0.05 && kill -CONT "$1" && sleep 0.05; do :; done
}

# caught_up PEER: waits until it has copied nothing for three seconds, so that the next case is
# measured alone.
caught_up() {
    local copied before="" same=0
    for _ in $(seq 60); do
        copied=$(at "$1" status -o json | grep -o '"node_copied":[0-9]*')
        [ "$copied" = "$before" ] && same=$((same + 1)) || same=0
        [ $same = 3 ] && return
        before=$copied
        sleep 1
    done
    return 1
}

has_copied() { grep '"node_copied":[1-9]' <(at "$1" status -o json); }

nothing_moves() { grep -q '"moves":\[\]' <(at 0 status -o json); }

# New nodes with all keys. Each round has its own: after a node has left, the others are busy with
# its actor ID for a minute.
begin() {
    for peer in 0 1 2; do start_peer $peer; done
    all_see_each_other
    bench --connections 16 --read-share 0
}

end() {
    for peer in 0 1 2 3; do
        kill_peer $peer
        rm -r "${HOME_DIR:?}/${NAMES[$peer]}"
    done
}

# A fourth node joins. The measurement is repeated until rebalancing ends, so that it covers each
# step of the ring.
join() {
    start_peer 3
    eventually "the fourth node copies" has_copied 3
    local since=$SECONDS
    until nothing_moves; do
        [ $((SECONDS - since)) -lt 600 ] || { echo "gave up: the fourth node joins" >&2; exit 1; }
        under joining
    done
    echo "joined $((SECONDS - since))" | tee -a "$RESULTS" >&2
}

round() {
    bench --connections 16 --warm 1
    CAPACITY=$(field per_second | cut -d . -f 1)
    echo "capacity $CAPACITY" | tee -a "$RESULTS" >&2
    under quiet

    under stopped &
    local measuring=$!
    sleep 1
    kill_peer 2
    wait "$measuring"
    start_peer 2
    under catching-up
    all_see_each_other
    caught_up 2

    slow_down "${PIDS[1]}" &
    local slowing=$!
    under slow
    kill "$slowing"
    wait "$slowing" 2>/dev/null || true
    kill -CONT "${PIDS[1]}"
    all_see_each_other

    nodes_on "${PROCESSORS%%,*}"
    for _ in $(seq 9); do spin "${PROCESSORS%%,*}" --other; done
    # The client's processor is equally busy in all three cases: processors share caches, and
    # virtual ones a quota.
    spin "${PROCESSORS##*,}" --idle
    for times in 1 2 4; do over $times; done
    kill "${SPINNING[@]}"
    SPINNING=()
    nodes_on "$PROCESSORS"

    join
}

# medians CASE: the median of each column of a case.
medians() {
    local column
    for column in $(seq 2 "$(awk -v name="$1" '$1 == name { print NF; exit }' "$RESULTS")"); do
        awk -v name="$1" -v column=$column '$1 == name { print $column }' "$RESULTS" | sort -n |
            awk '{ list[NR] = $1 } END { printf "%s ", list[int((NR + 1) / 2)] }'
    done
}

for _ in $(seq "$ROUNDS"); do
    begin
    round
    end
done

CAPACITY=$(medians capacity)
echo "At half of the capacity, which is $((CAPACITY)) requests per second. Goal: p99 within twice that of the quiet nodes."
echo
echo '| nodes | reads: p50, p99 ms | writes: p50, p99 ms | beside quiet: p50, p99 | failed |'
echo '|---|---|---|---|---|'
for name in quiet stopped catching-up slow joining; do
    echo "$name $(medians quiet)$(medians $name)"
done | awk '{
    for (at = 2; at <= 3; at++) {
        reads = $(at + 5) / $at; writes = $(at + 7) / $(at + 2)
        worst[at] = reads > writes ? reads : writes
    }
    printf "| %s | %.2f, %.2f | %.2f, %.2f | %.1f, %.1f | %.3f %% |\n", $1, $7 / 1000, $8 / 1000, $9 / 1000, $10 / 1000, worst[2], worst[3], $11 / 10000
}'
echo
echo "The join took $(medians joined)seconds."
echo
echo "With a quarter of one processor, the nodes answer at most $(medians most)requests per second. Goal: as many answers as at the capacity, and quick ones."
echo
echo '| requests, of the capacity | answered | refused as overloaded | failed otherwise | reads: p99 ms | writes: p99 ms |'
echo '|---|---|---|---|---|---|'
for times in 1 2 4; do
    echo "$times $(medians over-$times)"
done | awk '{
    printf "| %d | %.2f | %.1f %% | %.1f %% | %.0f | %.0f |\n", $1, $2 / 1000, $5 / 10000, $6 / 10000, $3 / 1000, $4 / 1000
}'
