#!/usr/bin/env bash
# Builds the `dist` profile with profile-guided optimisation, as target/pgo/ringdove.
#
#   tools/pgo.sh
#
# It builds twice. The first build counts what four nodes execute under load from the Rust client,
# redis-benchmark and curl, and the second is optimised for these counts.
#
# LLVM_PROFDATA   llvm-profdata of the LLVM version that `rustc -vV` names; by default that of
#                 `rustup component add llvm-tools`
# PORT            the first of four free ports on loopback
set -euo pipefail
cd "$(dirname "$0")/.."
host=$(rustc -vV | sed -n 's/^host: //p')
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
# The builds take minutes, so whatever else can fail is checked before them.
for program in "$profdata" redis-benchmark curl; do
    command -v "$program" >/dev/null || { echo "tools/pgo.sh: $program is not installed; nothing was built" >&2; exit 1; }
done
place=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/pgo")
binary=$place/$host/dist/ringdove
port=${PORT:-7411}
home=$(mktemp -d)
nodes=()
trap '[ ${#nodes[@]} = 0 ] || kill "${nodes[@]}" 2>/dev/null; wait; rm -rf "$home"' EXIT

# build FLAG: with --target, build scripts and macros are compiled without the flag.
build() {
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --locked --profile dist --package ringdove --bin ringdove \
        --target "$host" --target-dir "$place"
}

# train SYNC: the fourth node makes the others forward a part of the requests.
train() {
    local at seeds pipeline
    seeds=$(seq --separator , --format 127.0.0.1:%.0f "$port" $((port + 3)))
    for at in ${seeds//,/ }; do
        "$binary" start --listen "$at" --seeds "$seeds" --data "$home/$1/${at#*:}" --pages "$home" --shards 1 --sync "$1" \
            >>"$home/log" 2>&1 &
        nodes+=($!)
    done
    "$binary" status --endpoint "$seeds" --wait 1m
    for pipeline in 1 16; do
        "$binary" bench --endpoint "$at" --keys 100000 --connections 64 --in-flight $pipeline --seconds 4
        "$binary" bench --endpoint "$at" --keys 100000 --connections 64 --in-flight $pipeline --seconds 4 --endpoints-only
        redis-benchmark -p "$port" -q -n 30000 -r 100000 -d 100 -P $pipeline -t set,get,incr,hset
    done
    curl --silent --show-error --fail --parallel -X PUT --data value "http://$at/v1/kv/default/k[1-3000]"
    curl --silent --show-error --fail --parallel "http://$at/v1/kv/default/k[1-3000]?{r=one,r=quorum,r=all}"
    # A node writes its counts when it exits.
    kill "${nodes[@]}"
    wait "${nodes[@]}"
    nodes=()
}

build "-Cprofile-generate=$place/counts"
rm -rf "$place/counts"
for sync in always os; do
    train $sync >/dev/null
done
"$profdata" merge --output "$place/merged.profdata" "$place/counts"
build "-Cprofile-use=$place/merged.profdata"
cp "$binary" "$place/ringdove"
echo "$place/ringdove"
