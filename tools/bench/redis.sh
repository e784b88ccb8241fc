#!/usr/bin/env bash
# Redis with two replicas beside three nodes of Ringdove, measured in turns by redis-benchmark,
# which treats both alike.
#
#   tools/bench/redis.sh [REQUESTS] [ROUNDS]             200000 3
#   tools/bench/redis.sh pipeline [REQUESTS] [ROUNDS]    only Ringdove: other commands beside SET, pipelined on one connection
#
# Needs the package redis-server. RINGDOVE names the binary; an optimised one is built when it is
# unset.
set -euo pipefail
cd "$(dirname "$0")/../.."
MODE=beside
if [ "${1:-}" = pipeline ]; then
    MODE=pipeline
    shift
fi
REQUESTS=${1:-200000}
ROUNDS=${2:-3}
if [ -z "${RINGDOVE:-}" ]; then
    cargo build --quiet --profile dist --bin ringdove
    export RINGDOVE=${CARGO_TARGET_DIR:-target}/dist/ringdove
fi
source tools/peers.sh
RESULTS=$(mktemp)
trap 'end_peers; end_redis; rm -f "$RESULTS"' EXIT

REDIS_PORTS=(7421 7422 7423)
REDIS_PIDS=()

# start_redis SYNCED: a leader that fsyncs its log before it answers (yes) or each second (no), and
# two replicas.
start_redis() {
    local port fsync=everysec
    [ "$1" = no ] || fsync=always
    for port in "${REDIS_PORTS[@]}"; do
        mkdir -p "$HOME_DIR/redis-$port"
        local replica=()
        [ "$port" = "${REDIS_PORTS[0]}" ] || replica=(--replicaof 127.0.0.1 "${REDIS_PORTS[0]}")
        redis-server --bind 127.0.0.1 --port "$port" --dir "$HOME_DIR/redis-$port" --save '' --appendonly yes \
            --appendfsync "$fsync" "${replica[@]}" >"$HOME_DIR/redis-$port.log" 2>&1 &
        REDIS_PIDS+=($!)
    done
    eventually "two replicas follow" sh -c \
        "redis-cli -p ${REDIS_PORTS[0]} INFO replication | grep -c state=online | grep -q 2"
}

end_redis() {
    local pid
    for pid in "${REDIS_PIDS[@]}"; do
        kill -KILL "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    REDIS_PIDS=()
}

# bench NAME SYNCED PORT PIPELINE: prints "NAME SYNCED PIPELINE TEST RATE P50" for SET and GET.
bench() {
    redis-benchmark -p "$3" -t set,get -n "$REQUESTS" -c 64 -P "$4" -r 100000 -d 100 --csv |
        awk -F'","|"' -v head="$1 $2 $4" 'NR > 1 { print head, $2, $3, $6 }'
}

# piped FORM: sends FORM for each of REQUESTS keys on one connection, and prints "FORM<tab>RATE".
piped() {
    awk -v form="$1" -v count="$REQUESTS" 'BEGIN {
        words = split(form, word, " ")
        for (key = 0; key < count; key++) {
            printf "*%d\r\n", words
            for (at = 1; at <= words; at++) {
                text = word[at] == "key" ? "key:" key : word[at] == "value" ? sprintf("%0100d", key) : word[at]
                printf "$%d\r\n%s\r\n", length(text), text
            }
        }
    }' >"$HOME_DIR/commands"
    local began=${EPOCHREALTIME/[.,]/}
    # It fails if any reply is an error.
    redis-cli -p "${PORT[0]}" --pipe <"$HOME_DIR/commands" >/dev/null
    printf '%s\t%d\n' "$1" $((REQUESTS * 1000000 / (${EPOCHREALTIME/[.,]/} - began)))
}

if [ $MODE = pipeline ]; then
    # In this order every command finds its key, and has to write.
    FORMS=("SET key value" "EXPIRE key 1000" "PERSIST key" "GETEX key EX 1000" "SET key value KEEPTTL"
        "GETSET key value" "DEL key" "SETEX key 1000 value" "GETDEL key")
    for peer in 0 1 2; do start_peer $peer; done
    all_see_each_other
    for _ in $(seq "$ROUNDS"); do
        for form in "${FORMS[@]}"; do piped "$form" >>"$RESULTS"; done
    done
    echo '| command | per second | share of SET |'
    echo '|---|---|---|'
    for form in "${FORMS[@]}"; do
        rate=$(awk -F'\t' -v form="$form" '$1 == form { print $2 }' "$RESULTS" | sort -n | sed -n "$(((ROUNDS + 1) / 2))p")
        echo "| $form | $rate | $((100 * rate / ${set_rate:=$rate})) % |"
    done
    exit
fi

for synced in yes no; do
    if [ "$synced" = yes ]; then export RINGDOVE_SYNC=always; else export RINGDOVE_SYNC=os; fi
    for peer in 0 1 2; do start_peer $peer; done
    all_see_each_other
    start_redis $synced
    for _ in $(seq "$ROUNDS"); do
        for pipeline in 1 16; do
            bench ringdove $synced "${PORT[0]}" $pipeline >>"$RESULTS"
            bench redis $synced "${REDIS_PORTS[0]}" $pipeline >>"$RESULTS"
        done
    done
    end_redis
    end_peers
    mkdir "$HOME_DIR"
done

echo '| synced | in flight | command | Ringdove: per second, p50 ms | Redis: per second, p50 ms | ratio |'
echo '|---|---|---|---|---|---|'
sort -k2,2r -k3,3n -k4,4r -k1,1 -k5,5n "$RESULTS" | awk '
    function median(list, count) { return list[int((count + 1) / 2)] }
    function flush() {
        if (count) { rate[name] = median(rates, count); wait[name] = median(waits, count) }
        count = 0
    }
    $1 != name || $2 $3 $4 != key {
        flush()
        if (key != "" && $2 $3 $4 != key) row()
        name = $1; key = $2 $3 $4; synced = $2; pipeline = $3; test = $4
    }
    { rates[++count] = $5; waits[count] = $6 }
    function row() {
        printf "| %s | %s | %s | %d, %.1f | %d, %.1f | %.2f |\n", synced, pipeline, test, rate["ringdove"],
            wait["ringdove"], rate["redis"], wait["redis"], rate["ringdove"] / rate["redis"]
    }
    END { flush(); row() }'
