#!/usr/bin/env bash
# Measures the memory and disk space of one node for each key or member, beside the memory of Redis.
#
#   tools/bench/memory.sh
#
# Memory is the resident set, less that of an empty server. Needs redis-server and redis-cli.
#
# RINGDOVE   the binary; an optimised one is built when it is unset
# PORTS      three ports on loopback, of which it uses the first
set -euo pipefail
cd "$(dirname "$0")/../.."
if [ -z "${RINGDOVE:-}" ]; then
    cargo build --quiet --profile dist --bin ringdove
    RINGDOVE=${CARGO_TARGET_DIR:-target}/dist/ringdove
fi
source tools/peers.sh
DATA=$HOME_DIR/data

# commands KIND COUNT
commands() {
    awk -v kind="$1" -v count="$2" 'BEGIN {
        for (n = 0; n < count; n++) {
            if (kind == "sessions" || kind == "renewed") printf "SET session:%037d v%0299d EX 86400\r\n", n, n
            if (kind == "counters") printf "INCR hits:%09d\r\nEXPIRE hits:%09d 86400\r\n", n, n
            if (kind == "members") printf "ZADD scores %d player:%09d\r\n", n, n
            if (kind == "hashes") {
                printf "HSET user:%09d", n
                for (field = 0; field < 10; field++) printf " field%d v%019d", field, n
                printf "\r\n"
            }
        }
        if (kind == "renewed") for (n = 0; n < count; n++) printf "EXPIRE session:%037d 90000\r\n", n
    }'
}

answers() { [ "$(redis-cli -p "${PORT[0]}" exists none)" = 0 ]; }

# start ringdove|redis
start() {
    mkdir -p "$DATA"
    case $1 in
        ringdove) "$RINGDOVE" start --listen "127.0.0.1:${PORT[0]}" --shards 1 --data "$DATA" --pages "$HOME_DIR" & ;;
        redis) redis-server --bind 127.0.0.1 --port "${PORT[0]}" --dir "$DATA" --save 3600 1 & ;;
    esac >>"$HOME_DIR/$1.log" 2>&1
    PIDS[0]=$!
    eventually "$1 answers" answers
}

stop() {
    kill "${PIDS[0]}"
    wait "${PIDS[0]}"
    PIDS[0]=""
}

# Waits first, so that buffers which are no longer needed have been returned.
resident() {
    sleep 2
    awk '$1 == "VmRSS:" { print $2 * 1024 }' "/proc/${PIDS[0]}/status"
}

# measure SERVER KIND COUNT: prints the cells of a row that are about this server.
measure() {
    local empty cached disk restarted
    start "$1"
    empty=$(resident)
    commands "$2" "$3" | redis-cli -p "${PORT[0]}" --pipe >/dev/null
    cached=$(resident)
    stop
    disk=$(du --summarize --block-size=1 "$DATA" | cut -f 1)
    start "$1"
    restarted=$(resident)
    stop
    rm -r "$DATA"
    case $1 in
        ringdove) printf ' %d | %d | %d |' $(((cached - empty) / $3)) $(((restarted - empty) / $3)) $((disk / $3)) ;;
        redis) printf ' %d |' $(((restarted - empty) / $3)) ;;
    esac
}

# row KIND COUNT
row() {
    printf '| %s %s |' "$2" "$1"
    measure ringdove "$1" "$2"
    measure redis "$1" "$2"
    echo
}

echo '| data | bytes of memory, while cached | after a restart | bytes on the disk | Redis: memory after a restart |'
echo '|---|---|---|---|---|'
row sessions 150000
row renewed 150000
row counters 150000
row hashes 30000
row members 150000
