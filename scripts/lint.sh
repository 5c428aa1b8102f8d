#!/usr/bin/env bash
# scripts/lint.sh            lints and type-checks JavaScript, Python and PHP.
# scripts/lint.sh install    only installs the packages of scripts/lint/, which the tests of examples/switch also use.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/install.sh

# Files or folders that are linted and type-checked.
typed=(bench/peers/{express-orders.mjs,common.d.mts} examples/switch packaging scripts/record-release crates/sekali-console/src/pages/script.js)
# Files or folders that are only linted.
tests=(crates/sekali-server/tests/it/{storm,switch})

tools=$PWD/target/lint

install_tools() {
    local pins npm pip
    pins=$(cksum "$PWD"/scripts/lint/{package.json,package-lock.json,python.txt})
    [ "$pins" != "$(cat "$tools/pins" 2>/dev/null)" ] || return 0
    need npm npm
    python3 -c 'import ensurepip' 2>/dev/null || package venv python3-venv
    rm -rf "$tools"
    mkdir -p "$tools"
    cp scripts/lint/package{,-lock}.json "$tools"
    (cd "$tools" && npm ci --ignore-scripts --no-audit --no-fund --loglevel error) &
    npm=$!
    python3 -m venv "$tools/python"
    "$tools/python/bin/pip" install --quiet --no-compile --disable-pip-version-check -r scripts/lint/python.txt &
    pip=$!
    wait "$npm"
    wait "$pip"
    echo "$pins" >"$tools/pins"
}

# check LANGUAGE PATHS COMMAND…: runs the command on the files of a language, found by extension or by their #! line.
check() {
    local language=$1 paths=$2 file files=()
    shift 2
    while read -r file; do
        case $language:$file in
        node:*.js | node:*.[cm]js | python:*.py | php:*.php) files+=("$file") ;;
        *) if head -n 1 "$file" | grep -q "^#!.*$language"; then files+=("$file"); fi ;;
        esac
    done <<<"$paths"
    "$@" "${files[@]}" || status=1
}

list() { find "$@" \( -name node_modules -o -name __pycache__ \) -prune -o -type f -print; }

install_tools
[ "${1:-}" != install ] || exit 0
need phpcs php-codesniffer
need phpmd phpmd

typed_files=$(list "${typed[@]}")
all_files=$(list "${typed[@]}" "${tests[@]}")

# Imports are resolved from parent folders, so the checks run on copies below the installed packages.
copy=$(mktemp -d "$tools/copy.XXXXXX")
trap 'rm -rf "$copy"' EXIT
tar -cf - -T - <<<"$all_files" | tar -xf - -C "$copy"
cp scripts/lint/ruff.toml "$copy"
cd "$copy"
echo '{ "type": "commonjs" }' >package.json # what Node assumes for .js, but Biome does not
PATH=$tools/node_modules/.bin:$tools/python/bin:$PATH

status=0
check node "$all_files" biome lint --error-on-warnings
check node "$typed_files" tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --module nodenext --target es2022
check python "$all_files" ruff check --quiet
check python "$typed_files" mypy --strict --scripts-are-modules --cache-dir "$tools/mypy"
# Debian has no type checker for PHP. Requiring strict_types makes PHP check the declared types when the tests run.
check php "$all_files" phpcs --standard=PSR12
check php "$all_files" phpcs --standard=Generic --sniffs=Generic.PHP.Syntax,Generic.PHP.RequireStrictTypes
phpmd . text cleancode,codesize,design,unusedcode || status=1
exit "$status"
