#!/usr/bin/env bash
# Compares the cost of a request in two builds of Ringdove: three nodes of each, measured in turns
# with 64 connections.
#
#   tools/bench/builds.sh FIRST_BINARY SECOND_BINARY [ROUNDS] [SECONDS]      9 2
#
# PORT   the first of six free ports on loopback
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: tools/bench/builds.sh FIRST_BINARY SECOND_BINARY [ROUNDS] [SECONDS]" >&2; exit 2; }
# shellcheck source=tools/bench/turns.sh
source "$(dirname "$0")/turns.sh"

# One client for both, so that only the nodes differ.
start_cluster "$1" "$1"
start_cluster "$2" "$1"
compare first second "${3:-9}" "${4:-2}"
