#!/usr/bin/env bash
# Installs the two archives that tools/package/build made in DIR, outside the checkout, and runs
# each:
#
#   tests/soak/archives.sh DIR
set -euo pipefail
smoke=$(realpath "$(dirname "$0")/smoke.sh")
packages=$(realpath "$1")
home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
(cd "$packages" && sha256sum --check SHA256SUMS)
cd "$home"

tar --extract --file "$packages"/ringdove-*-linux-*.tar.gz
for file in man/ringdove.1 man/ringdove-put.1 completions/{ringdove.bash,ringdove.fish,_ringdove} LICENSE-{APACHE,MIT}; do
    ls ringdove-*-linux-*/"$file"
done
grep '^==== rustls ' ringdove-*-linux-*/LICENSE-THIRD-PARTY
"$smoke" "$home"/ringdove-*-linux-*/ringdove

tar --extract --file "$packages"/ringdove-*-src.tar.gz
cargo install --locked --path ringdove-*-src --root installed --target-dir target
"$smoke" "$home/installed/bin/ringdove"
