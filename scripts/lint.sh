#!/usr/bin/env bash
# scripts/lint.sh            lints and type-checks JavaScript, Python, PHP and Go, and lints Ruby and its signatures.
# scripts/lint.sh install    only installs the packages of scripts/lint/ and builds libraries/typescript, which tests also use.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/install.sh
source scripts/releases.sh

# Files or folders that are linted and type-checked.
typed=(bench/support/{customers,databases,import_objects,meter,mirror,operations,shop}.py bench/peers/{express-{orders,queue,handlers}.mjs,sync-engine.mjs,common.d.mts,empty?handler.*} examples/{switch,handlers,research-sync/mirror} packaging scripts/{record-release,event-types,site} crates/sekali-console/src/pages/script)
typed+=(libraries/{python/sekali_app,typescript/src,php/{src,laravel,bin,autoload.php}})
# Files or folders that are only linted.
tests=(crates/sekali-server/tests/it/{console/browser_{demo,support}.py,storm,handlers/one_handler,switch/business} libraries/{conformance,python/tests,typescript/tests,php/tests})
# What `sekali init --app` writes, and the projects in which it is checked.
templates=crates/sekali-setup/templates
projects=crates/sekali-server/tests/it/handlers/projects

tools=$PWD/target/lint
mago_version=1.29.0
mago=${XDG_CACHE_HOME:-$HOME/.cache}/mago-$mago_version/bin/mago

install_tools() {
    local pins npm pip
    pins=$(cksum "$PWD"/scripts/lint/{package.json,package-lock.json,python.txt})
    [ "$pins" != "$(cat "$tools/pins" 2>/dev/null)" ] || return 0
    need npm npm
    python3 -c 'import ensurepip' 2>/dev/null || package venv python3-venv
    rm -rf "$tools"
    mkdir -p "$tools"
    cp scripts/lint/package{,-lock}.json "$tools"
    (cd "$tools" && npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel error) &
    npm=$!
    python3 -m venv "$tools/python"
    "$tools/python/bin/pip" install --quiet --no-compile --disable-pip-version-check -r scripts/lint/python.txt &
    pip=$!
    wait "$npm"
    wait "$pip"
    echo "$pins" >"$tools/pins"
}

# Compiles the library into node_modules, as if it were installed. Its own errors fail the build.
build_typescript() {
    local sources package=$tools/node_modules/sekali-app
    sources=$(cat libraries/typescript/{*.json,src/*} | cksum)
    [ "$sources" != "$(cat "$package/sources" 2>/dev/null)" ] || return 0
    rm -rf "$package" && mkdir "$package"
    cp -r libraries/typescript/{*.json,src} "$package"
    "$tools/node_modules/.bin/tsc" --project "$package"
    chmod +x "$package/dist/cli.js"
    ln -sf ../sekali-app/dist/cli.js "$tools/node_modules/.bin/sekali-app"
    echo "$sources" >"$package/sources"
}

# Debian has no type checker for PHP. This one takes minutes to build, so all clones share it.
install_mago() {
    [ ! -x "$mago" ] || return 0
    CARGO_PROFILE_DEV_DEBUG=0 env -C / -u RUSTC_WORKSPACE_WRAPPER cargo install --quiet --debug --locked --root "${mago%/bin/mago}" "mago@$mago_version"
}

# Succeeds if the checker's input differs from the last release, which passed it.
# Without git's history, it always does.
php_has_changed() {
    local inputs=("${typed[@]/%//*.php}" libraries/php/{bin,autoload.php} scripts/lint/mago.toml) changed
    # The last release had the templates in `init/app`.
    inputs+=("$templates"/{laravel,php} 'crates/*/init/app/'{laravel,php}'/*' "$projects/laravel")
    # A file that has only moved is the same input.
    changed=$(git diff --name-only --find-renames=100% --diff-filter=r "${releases[-1]}" -- "${inputs[@]}" 2>/dev/null) || return 0
    [ -n "$changed" ] || [ -n "$(git status --porcelain -- "${inputs[@]}")" ]
}

# check LANGUAGE PATHS COMMAND…: runs the command on the files of a language, found by extension or
# by their #! line.
check() {
    local language=$1 paths=$2 file files=()
    shift 2
    while read -r file; do
        case $language:$file in
        node:*.js | node:*.[cm]js | node:*.ts | python:*.py | php:*.php) files+=("$file") ;;
        *) if head -n 1 "$file" | grep -q "^#!.*$language"; then files+=("$file"); fi ;;
        esac
    done <<<"$paths"
    "$@" "${files[@]}" || status=1
}

# assemble FRAMEWORK NAME LAYER…: stacks the layers on the framework's project, as `init` does.
assemble() {
    local framework=$1 folder=$copy/apps/$1/$2 layer
    shift 2
    mkdir -p "$folder"
    for layer in "$projects/$framework" "${@/#/$templates/$framework/}"; do
        if [ -d "$layer" ]; then cp -r "$layer/." "$folder"; fi
    done
}

# Each application has modules of the same names, so Python and PHP check one at a time.
check_applications() {
    local app
    for app in apps/nextjs/*; do
        cat "$app"/prisma/*.prisma >"$app/all.prisma"
        sed -i 's|"../generated"|"generated"|' "$app/all.prisma"
        CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=/bin/true prisma generate --schema "$app/all.prisma" >/dev/null
        tsc --project "$app" || status=1
    done
    for app in apps/drizzle/*; do
        tsc --project "$app" || status=1
    done
    printf '[mypy]\nplugins = mypy_django_plugin.main\n[mypy.plugins.django-stubs]\ndjango_settings_module = settings\n' >django.ini
    for app in apps/{django,fastapi}/*; do
        local config=
        if [[ $app == */django/* ]]; then config=$copy/django.ini; fi
        MYPYPATH=$copy/libraries/python PYTHONPATH=$copy/libraries/python:. env -C "$app" \
            mypy --strict --config-file "$config" --cache-dir "$tools/mypy-$(basename "${app%/*}")" . || status=1
    done
    [ -x "$mago" ] || return 0
    for app in apps/{laravel,php}/*; do
        MAGO_LOG=warn check php "$(list "$app" | grep -vE '/(bootstrap/|config/[^s])')" "$mago" analyze --minimum-fail-level warning --reporting-format emacs
    done
}

# vet_go NAME FILE_OR_FOLDER…: checks a module of these files, with Debian's drivers.
vet_go() {
    local module=$copy/go/$1 drivers=/usr/share/gocode/src driver
    mkdir -p "$module"
    cp -r "${@:2}" "$module"
    # The tests use the same cache.
    local in_module=(env -C "$module" GOCACHE="$PWD/target/go/cache" GOPATH="$PWD/target/go/path" GOPROXY=off GOFLAGS='-mod=mod -buildvcs=false')
    for driver in github.com/{go-sql-driver/mysql,lib/pq,mattn/go-sqlite3}; do
        "${in_module[@]}" go mod edit -replace "$driver=$drivers/$driver" -require "$driver@v0.0.0"
    done
    [ "$1" = library ] || "${in_module[@]}" go mod edit -replace "example.com/sekali=$PWD/libraries/go" -require example.com/sekali@v0.0.0
    "${in_module[@]}" go vet ./... || status=1
    [ "$1" != library ] || "${in_module[@]}" STATICCHECK_CACHE="$PWD/target/go/staticcheck" go-staticcheck ./... || status=1
}

check_go() {
    local layer
    gofmt -d examples/go libraries/{go,conformance} "$templates/go" "$projects/go" | { ! grep .; } || status=1
    vet_go library libraries/go/*.*
    vet_go tests libraries/go/tests/.
    vet_go example examples/go/.
    vet_go conformance examples/go/go.mod libraries/conformance/app.go
    vet_go copied libraries/conformance/copied/go/{go.mod,sekali} libraries/conformance/copied/main.go
    for layer in skeleton stripe; do
        vet_go "$layer" "$projects/go/." "$templates/go/$layer/."
    done
    for layer in midtrans xendit; do
        vet_go "$layer" "$projects/go/." "$templates"/go/{shop,"$layer"}/.
    done
}

# Neither Debian nor conda-forge has a static type checker for Ruby. The library's tests check each
# of their calls against the signatures.
check_ruby() {
    rubocop --config scripts/lint/rubocop.yml --cache false --format quiet \
        examples/rails libraries/{ruby,conformance} "$templates/rails" "$projects/rails" || status=1
    ruby -e 'load Gem.bin_path("rbs", "rbs")' -- -I libraries/ruby/sig validate --silent || status=1
}

list() { find "$@" \( -name node_modules -o -name __pycache__ \) -prune -o -type f -print; }

install_tools
build_typescript
[ "${1:-}" != install ] || exit 0
need phpcs php-codesniffer
need phpmd phpmd
need_packages php-laravel-framework php-nyholm-psr7 phpunit rubocop golang-go go-staticcheck golang-github-{go-sql-driver-mysql,lib-pq,mattn-go-sqlite3}-dev
if php_has_changed; then install_mago; fi

typed_files=$(list "${typed[@]}")
all_files=$(list "${typed[@]}" "${tests[@]}")

# Imports are resolved from parent folders, so the checks run on copies below the installed
# packages.
copy=$(mktemp -d "$tools/copy.XXXXXX")
trap 'rm -rf "$copy"' EXIT

status=0
check_go
check_ruby

tar -cf - -T - <<<"$all_files" | tar -xf - -C "$copy"
cp scripts/lint/{ruff.toml,phpmd.xml,mago.toml} "$copy"
cp libraries/typescript/package.json "$copy/libraries/typescript"
for framework in django fastapi express nextjs laravel php; do
    assemble "$framework" skeleton base skeleton
    assemble "$framework" stripe base stripe rules
    assemble "$framework" midtrans base shop midtrans
    assemble "$framework" xendit base shop xendit
done
for provider in lemon-squeezy paddle polar; do
    assemble django "$provider" stripe sales "$provider"
    assemble nextjs "$provider" base stripe sales "$provider"
done
cp "$copy"/apps/{django,fastapi}/stripe/billing/rules.py
cp "$copy"/apps/{laravel/stripe/app,php/stripe}/BillingRules.php
assemble drizzle postgresql ../nextjs/{base,rules} stripe postgresql
# The project's client is for PostgreSQL, so the other dialects are checked without the handlers.
assemble drizzle mysql ../nextjs/rules mysql
assemble drizzle sqlite ../nextjs/rules sqlite
cd "$copy"
typed_files+=$'\n'$(list apps/express)
all_files+=$'\n'$(list apps)
echo '{ "type": "commonjs" }' >package.json # what Node assumes for .js, but Biome does not
PATH=$tools/node_modules/.bin:$tools/python/bin:$PATH

check node "$all_files" biome lint --error-on-warnings
check node "$typed_files" tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --module nodenext --target es2025
check python "$all_files" ruff check --quiet
MYPYPATH=libraries/python check python "$typed_files" mypy --strict --scripts-are-modules --cache-dir "$tools/mypy"
check php "$all_files" phpcs --standard=PSR12
check php "$all_files" phpcs --standard=Generic --sniffs=Generic.PHP.Syntax,Generic.PHP.RequireStrictTypes
if [ -x "$mago" ]; then
    MAGO_LOG=warn check php "$typed_files" "$mago" analyze --minimum-fail-level warning --reporting-format emacs
fi
check_applications
phpmd . text phpmd.xml || status=1
exit "$status"
