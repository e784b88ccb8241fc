# Measures two clusters of three nodes in turns, for the scripts beside it. Sourced, not run.
#
# PORT   the first of six free ports on loopback
# shellcheck shell=bash

home=$(mktemp -d)
nodes=()
# For each cluster, the `bench` command that reaches it.
benches=()
# Ends only the processes started here, by their IDs.
trap 'kill "${nodes[@]}" 2>/dev/null || true; wait; rm -rf "$home"' EXIT

# start_cluster BINARY CLIENT [FLAG]...: the nodes run BINARY, and the load comes from CLIENT. Both
# get the flags.
start_cluster() {
    local binary=$1 client=$2 first=$((${PORT:-7411} + ${#nodes[@]})) seeds port
    shift 2
    seeds=127.0.0.1:$first,127.0.0.1:$((first + 1)),127.0.0.1:$((first + 2))
    for port in $first $((first + 1)) $((first + 2)); do
        "$binary" start --listen "127.0.0.1:$port" --seeds "$seeds" --data "$home/$port" --pages "$home" --shards 1 --sync os "$@" \
            >>"$home/log" 2>&1 &
        nodes+=($!)
    done
    "$client" status --endpoint "127.0.0.1:$first" --wait 30s "$@" >/dev/null
    benches+=("$(printf '%q ' "$client" bench --endpoint "127.0.0.1:$first" "$@")")
}

# cpu_time CLUSTER: the CPU time of its nodes so far, in hundredths of a second.
cpu_time() {
    local node
    for node in "${nodes[@]:$1 * 3:3}"; do cat "/proc/$node/stat"; done | awk '{ sum += $14 + $15 } END { print sum }'
}

# measure CLUSTER READ_SHARE IN_FLIGHT SECONDS: prints requests/s, and CPU µs per request.
measure() {
    local before operations
    before=$(cpu_time "$1")
    operations=$(eval "${benches[$1]} -o json --connections 64 --keys 100000 --read-share $2 --in-flight $3 --seconds $4" |
        sed 's/.*"operations":\([0-9]*\).*/\1/')
    awk -v n="$operations" -v used="$(($(cpu_time "$1") - before))" -v s="$4" 'BEGIN { printf "%d %.2f", n / s, used * 10000 / n }'
}

# compare FIRST SECOND ROUNDS SECONDS: a table with these names for the clusters. Each line is the
# round with the median ratio.
compare() {
    local rounds=$3 seconds=$4 round kind op share pipe cluster results
    measure 0 0 16 "$seconds" >/dev/null
    measure 1 0 16 "$seconds" >/dev/null
    echo "| op | pipe | $1 ops/s | µs | $2 ops/s | µs | ratio |"
    echo "|---|---|---|---|---|---|---|"
    for round in $(seq "$rounds"); do
        for kind in "put 0 1" "put 0 16" "get 1 1" "get 1 16"; do
            read -r op share pipe <<<"$kind"
            # Each goes first in half of the rounds, because a cluster still compacts its log after
            # its turn.
            for cluster in $((round % 2)) $((1 - round % 2)); do
                results[cluster]=$(measure $cluster "$share" "$pipe" "$seconds")
            done
            echo "$op $pipe ${results[0]} ${results[1]}"
        done
    done | awk '{ print $0, $6 / $4 }' | sort -k1,1r -k2,2n -k7,7n | awk -v rounds="$rounds" '
        NR % rounds == int((rounds + 1) / 2) % rounds { printf "| %s | %d | %d | %s | %d | %s | %.2f |\n", $1, $2, $3, $4, $5, $6, $7 }'
}
