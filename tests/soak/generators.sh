#!/usr/bin/env bash
# OpenAPI Generator's clients for Python, TypeScript, Java and Go must build.
#
#   tests/soak/generators.sh PROGRAMS      the directory that .ci/programs has filled
#
# Needs java, mvn and go.
set -euo pipefail
programs=$(realpath "$1")
document=$(realpath "$(dirname "$0")/../../src/http/openapi.json")
VERSION=7.27.0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

mvn --quiet dependency:copy "-Dartifact=org.openapitools:openapi-generator-cli:$VERSION" -DoutputDirectory=.
for language in python typescript-fetch java go; do
    java -jar "openapi-generator-cli-$VERSION.jar" generate --input-spec "$document" --generator-name $language --output $language >$language.log 2>&1 ||
        { cat $language.log; exit 1; }
done

failed=0
builds() {
    local language=$1
    shift
    if (cd "$language" && "$@"); then echo "ok: $language"; else echo "FAILED: $language" && failed=1; fi
}
builds python sh -c 'python3 -m venv venv && venv/bin/pip install --quiet . && venv/bin/python3 -c "import openapi_client"'
builds typescript-fetch "$programs/node/node_modules/.bin/tsc" --noEmit --target es2020 --lib es2020,dom --module es2020 --moduleResolution bundler index.ts
builds java mvn --quiet compile
builds go sh -c 'rm -r test && go mod tidy && go build ./...'
exit $failed
