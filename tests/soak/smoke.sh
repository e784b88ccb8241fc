#!/usr/bin/env bash
# Starts one node of an installed binary in an empty directory, writes a key and reads it:
#
#   tests/soak/smoke.sh BINARY
set -euo pipefail
export RINGDOVE=$1
# shellcheck source=tools/peers.sh
source "$(dirname "$0")/../../tools/peers.sh"
cd "$HOME_DIR"

"$RINGDOVE" start --listen "127.0.0.1:${PORT[0]}" --pages . >node.log 2>&1 &
PIDS[0]=$!
at 0 status --wait 30s
at 0 put greeting hello
[ "$(at 0 get greeting)" = hello ]
[ -d ringdove-data ]
