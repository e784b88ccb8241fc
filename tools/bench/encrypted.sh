#!/usr/bin/env bash
# Measures the cost of encryption: three nodes without a secret and three with one, measured in
# turns with 64 connections.
#
#   tools/bench/encrypted.sh [ROUNDS] [SECONDS]      3 4
#
# RINGDOVE   the binary; an optimised one is built when it is unset
# PORT       the first of six free ports on loopback
set -euo pipefail
cd "$(dirname "$0")/../.."
if [ -z "${RINGDOVE:-}" ]; then
    cargo build --quiet --profile dist --bin ringdove
fi
binary=${RINGDOVE:-${CARGO_TARGET_DIR:-target}/dist/ringdove}
source tools/bench/turns.sh

"$binary" secret new >"$home/secret" 2>"$home/log"
start_cluster "$binary" "$binary"
start_cluster "$binary" "$binary" --secret-file "$home/secret"
compare plain encrypted "${1:-3}" "${2:-4}"
