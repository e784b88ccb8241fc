#!/usr/bin/env bash
# Builds the package of a client from a copy of its sources, and installs it in a directory. It needs no network.
#
#   install.sh wheel|git DIRECTORY      for PYTHONPATH
#   install.sh typescript DIRECTORY     a Node.js project, with the driver and the compiled examples
#
# PROGRAMS is the directory that .ci/programs has filled.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../..")
directory=$2
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
mkdir -p "$copy/tools" "$directory"
cp -r "$root/tools/clients" "$copy/tools"
pip=("$PROGRAMS/python/bin/python3" -m pip --quiet --disable-pip-version-check)
offline=(--no-index --no-deps --no-build-isolation)

# The first block of a README in a language.
example() {
    sed -n "/^\`\`\`$2\$/,/^\`\`\`\$/{/^\`\`\`\$/q;/^\`\`\`/!p}" "$1"
}

case $1 in
    wheel)
        "${pip[@]}" wheel "${offline[@]}" --wheel-dir "$copy" "$copy/tools/clients/python"
        "${pip[@]}" install "${offline[@]}" --target "$directory" "$copy"/ringdove-*.whl
        ;;
    git)
        git -C "$copy" init --quiet
        git -C "$copy" add .
        git -C "$copy" -c user.name=test -c user.email=test@example.com commit --quiet --message clients
        "${pip[@]}" install "${offline[@]}" --target "$directory" "git+file://$copy#subdirectory=tools/clients/python"
        ;;
    typescript)
        export PATH=$PROGRAMS/node/node_modules/.bin:$PATH
        (cd "$copy/tools/clients/typescript" && npm pack --silent --pack-destination "$copy")
        cd "$directory"
        rm -rf node_modules package-lock.json
        echo '{"type": "module"}' >package.json
        npm install --silent --offline --no-audit --no-fund "$copy"/ringdove-*.tgz
        cp "$root"/tests/server/clients/{driver,shopper}.mjs "$root/examples/notes.ts" "$root"/tools/clients/typescript/tests/*.mjs .
        example node_modules/ringdove/README.md ts >readme.ts
        example "$root/src/docs/cart.md" ts >cart.ts
        tsc --strict --skipLibCheck --target es2026 --module nodenext --typeRoots "$PROGRAMS/node/node_modules/@types" --types node ./*.ts
        exit
        ;;
esac
[ -e "$directory/ringdove/py.typed" ]
example "$root/tools/clients/python/README.md" python >"$directory/readme.py"
example "$root/src/docs/cart.md" python >"$directory/cart.py"
