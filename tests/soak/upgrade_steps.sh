# The data and the checks that `upgrade.sh` and `full_stop.sh` share. Sourced, not run.
#
# It takes the old and the new binary from the first two arguments of the script.
# shellcheck shell=bash

OLD=$(realpath "$1")
NEW=$(realpath "$2")
RINGDOVE=$OLD
# shellcheck source=tools/peers.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/peers.sh"
cd "$HOME_DIR" || exit
set -o errtrace
trap 'echo "${BASH_SOURCE[0]}:$LINENO failed: $BASH_COMMAND" >&2' ERR

# expect WHAT EXPECTED COMMAND ...: compares the output of a command, which may fail.
expect() {
    local what=$1 expected=$2 printed
    shift 2
    printed=$("$@") || true
    [ "$printed" = "$expected" ] || { echo "$what: expected '$expected', got '$printed'" >&2; exit 1; }
}

# refuses PATTERN COMMAND ...: the command fails by itself, with a message that matches.
refuses() {
    local pattern=$1 code=0
    shift
    timeout 30 "$@" >refused.log 2>&1 || code=$?
    # Messages are wrapped to the width of a terminal.
    if [ $code = 0 ] || [ $code = 124 ] || ! tr -s ' \n' ' ' <refused.log | grep -- "$pattern" >/dev/null; then
        echo "expected a refusal with '$pattern', got exit code $code: $*" >&2
        cat refused.log >&2
        exit 1
    fi
}

exit_code() { "$@" >/dev/null 2>&1 && echo 0 || echo $?; }
# siblings PEER LEVEL
siblings() { at "$1" get conflict --all -r "$2" | sort | xargs; }
# expiry PEER LEVEL
expiry() { at "$1" get session -r "$2" -o json | grep -o '"expires_at":[^,}]*'; }
# reads_back PEER FILE LEVEL: every key of a table has its value.
reads_back() { cut -f 1 "$2" | at "$1" get --lines - -r "$3" | cmp - "$2"; }
# says PEER PATTERN: the new release's doctor prints this.
says() { "$NEW" --endpoint "127.0.0.1:${PORT[$1]}" doctor -o json | grep -- "$2"; }
# is_switched PEER: all members are up, and the protocol switch waits for nothing.
is_switched() { sees_up "$1" 3 && ! says "$1" 'older-release\|protocol-held\|switch-waits'; }
# old_offers WORD [COMMAND ...]: the old release's help lists this subcommand or flag.
old_offers() { "$OLD" "${@:2}" --help | grep -E -- "^ +$1\b" >/dev/null; }

stop_peer() {
    kill "${PIDS[$1]}"
    wait "${PIDS[$1]}"
    PIDS[$1]=""
}

# Starts three nodes of the old release, and stores KEYS plain values, siblings, a deleted key and, if
# the release has them, a TTL, a token and a backup. `context` covers both siblings.
found_old_cluster() {
    local peer
    if old_offers secret; then
        (umask 077 && "$OLD" secret new >secret)
        export RINGDOVE_SECRET_FILE=$HOME_DIR/secret
        (umask 077 && "$OLD" token new --role read >token)
    fi
    for peer in 0 1 2; do start_peer $peer; done
    for peer in 0 1 2; do eventually "all replicas take writes" at $peer put deleted soon -w all --strict; done
    seq "$1" | sed 's/.*/w&\tv&/' >words.tsv
    at 0 put --lines words.tsv -w all --strict
    at 1 delete deleted -w all --strict
    at 0 put conflict tea --blind -w all --strict
    at 1 put conflict milk --blind -w all --strict
    context=$(at 0 get conflict -r all -o json | sed 's/.*"context":"\([^"]*\)".*/\1/') || [ $? = 4 ]
    expires=
    if old_offers --ttl put; then
        at 2 put session open --ttl 1d -w all --strict
        expires=$(expiry 0 all)
    fi
    if old_offers backup; then "$OLD" backup backup --data "${NAMES[0]}"; fi
}

# has_old_data PEER LEVEL: all that `found_old_cluster` has stored reads as it did.
has_old_data() {
    reads_back "$1" words.tsv "$2"
    expect "a deleted key" 3 exit_code at "$1" get deleted -r "$2"
    expect "siblings" "milk tea" siblings "$1" "$2"
    [ -z "$expires" ] || expect "the expiry time" "$expires" expiry "$1" "$2"
    [ ! -e token ] || expect "a token" v1 \
        env -u RINGDOVE_SECRET_FILE "$RINGDOVE" --endpoint "127.0.0.1:${PORT[$1]}" get w1 --token-file token
}

resolve_with_old_context() {
    at 1 put conflict "tea, milk" --context "$context"
    expect "a write with an old context" "tea, milk" siblings 2 all
}
