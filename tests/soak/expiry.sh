#!/usr/bin/env bash
# Writes new keys with a TTL to three nodes as fast as they accept them, and checks that the stored keys level off below three times the live ones.
#
#   tests/soak/expiry.sh BINARY SECONDS set|renew|incr|history
#
# `set` sends `SET key value EX 5`. `renew` sends `SET key value`, and `incr` sends `INCR key`, each followed by `EXPIRE key 5`.
# `history` sends what `set` does, to a bucket that keeps 5 s of history, and checks the versions instead. Needs redis-cli and curl.
set -euo pipefail
ringdove=$(realpath "$1") seconds=$2 load=$3
PORTS=(7421 7422 7423)
TTL=5
CLIENTS=4
# A version of these values, with the marker of its delete.
VERSION_BYTES=330
SAMPLE_SECONDS=10

home=$(mktemp -d)
started=()
trap 'kill -KILL "${started[@]}" 2>/dev/null; wait 2>/dev/null; rm -rf "$home"' EXIT
seeds=$(printf '127.0.0.1:%s,' "${PORTS[@]}")
for port in "${PORTS[@]}"; do
    "$ringdove" start --listen "127.0.0.1:$port" --seeds "${seeds%,}" --name "n$port" --shards 1 --data "$home/$port" --pages "$home" \
        >/dev/null 2>"$home/$port.log" &
    started+=($!)
done
"$ringdove" --endpoint "127.0.0.1:${PORTS[0]}" status --wait 1m >/dev/null
[ "$load" != history ] || "$ringdove" --endpoint "127.0.0.1:${PORTS[0]}" bucket set default --history ${TTL}s >/dev/null

# Prints commands without end. Each key has 12 bytes.
commands() {
    awk -v client="$1" -v load="$load" -v ttl=$TTL 'BEGIN {
        for (n = 0; ; n++) {
            key = sprintf("%d:%010d", client, n)
            expire = sprintf("*3\r\n$6\r\nEXPIRE\r\n$12\r\n%s\r\n$1\r\n%d\r\n", key, ttl)
            if (load == "incr") printf "*2\r\n$4\r\nINCR\r\n$12\r\n%s\r\n%s", key, expire
            else if (load == "renew") printf "*3\r\n$3\r\nSET\r\n$12\r\n%s\r\n$100\r\nv%099d\r\n%s", key, n, expire
            else printf "*5\r\n$3\r\nSET\r\n$12\r\n%s\r\n$100\r\n%0100d\r\n$2\r\nEX\r\n$1\r\n%d\r\n", key, n, ttl
        }
    }'
}
for client in $(seq $CLIENTS); do
    # A part of the input is read ahead, which is no load.
    redis-cli -p "${PORTS[0]}" --pipe < <(commands "$client") >/dev/null 2>>"$home/errors" &
    started+=($!)
done

# metric PORT NAME
metric() {
    local value
    # A busy node can answer without the gauges of its shards, and the shell would take a missing value for 0.
    for _ in $(seq 10); do
        value=$(curl --silent --show-error --fail "127.0.0.1:$1/metrics" | awk -v name="$2" '$1 == name { print $2 }')
        [ -z "$value" ] || { echo "$value"; return; }
    done
    echo "the node at port $1 does not report $2" >&2
    return 1
}
written() {
    redis-cli -p "${PORTS[0]}" info commandstats | sed -n "s/^cmdstat_\(set\|incr\):calls=\([0-9]*\).*/\2/p"
}

before=0 worst=0 began=$SECONDS
while [ $((SECONDS - began)) -lt "$seconds" ]; do
    from=$(date +%s%3N)
    sleep $SAMPLE_SECONDS
    now=$(written) stored=$(metric "${PORTS[0]}" ringdove_keys)
    rate=$(((now - before) * 1000 / ($(date +%s%3N) - from)))
    percent=$((stored * 100 / (rate * TTL + 1)))
    if [ "$load" = history ]; then
        # A version is needed for its TTL, the period and a second of clock skew.
        bytes=$(metric "${PORTS[0]}" ringdove_history_bytes)
        stored=$((bytes / VERSION_BYTES))
        percent=$((stored * 100 / (rate * (2 * TTL + 1) + 1)))
    fi
    echo "$((SECONDS - began)) s: $rate keys/s, $stored stored, $percent % of the live ones," \
        "backlog $(metric "${PORTS[0]}" ringdove_expiry_backlog_seconds) s"
    before=$now
    worst=$((percent > worst ? percent : worst))
done
echo "$load: $((before / (SECONDS - began))) keys/s sustained, at most $worst % stored, $(wc -l <"$home/errors") errors"
[ $worst -lt 300 ] && [ "$before" -gt 0 ]
