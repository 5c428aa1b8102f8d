# shellcheck shell=bash
# Installs what ./test, ./soak and bench/run need. Source it from the project's root.

PATH=$PATH:/usr/sbin$(printf ':%s' /usr/lib/postgresql/*/bin)

# package PROGRAM PACKAGE…: installs Debian packages, or fails and names them.
package() {
    echo "installing ${*:2}" >&2
    apt-get install -y "${@:2}" >/dev/null 2>&1 || { apt-get update && apt-get install -y "${@:2}"; } ||
        { echo "$1 is missing; install ${*:2}" >&2; exit 1; }
}

# need PROGRAM PACKAGE: installs the package if the program is missing.
need() {
    command -v "$1" >/dev/null || package "$1" "$2"
}

# has PACKAGE: succeeds if what a Debian package provides is there, however it was installed.
has() {
    case $1 in
    postgresql) command -v postgres ;;
    mariadb-server) command -v mariadbd ;;
    rabbitmq-server) command -v rabbitmqctl ;;
    util-linux) command -v setpriv ;;
    nodejs) command -v node ;;
    php-cli) command -v php ;;
    php-codesniffer) command -v phpcs ;;
    php-laravel-framework) [ -f /usr/share/php/Illuminate/Foundation/Application.php ] ;;
    php-nyholm-psr7) [ -f /usr/share/php/Nyholm/Psr7/autoload.php ] ;;
    php-curl | php-zip) php --ri "${1#php-}" ;;
    php-sqlite3) php --ri pdo_sqlite ;;
    php-*) php --ri "pdo_${1#php-}" ;;
    golang-go) command -v go ;;
    golang-github-go-sql-driver-mysql-dev) [ -d /usr/share/gocode/src/github.com/go-sql-driver/mysql ] ;;
    golang-github-lib-pq-dev) [ -d /usr/share/gocode/src/github.com/lib/pq ] ;;
    golang-github-mattn-go-sqlite3-dev) [ -d /usr/share/gocode/src/github.com/mattn/go-sqlite3 ] ;;
    ruby-bundler) command -v bundle ;;
    ruby-*) ruby -e "gem '${1#ruby-}'" ;;
    python3-venv) python3 -c 'import ensurepip' ;;
    chromium-driver) command -v chromedriver ;;
    dpkg-dev) command -v dpkg-shlibdeps ;;
    *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

# need_packages PACKAGE…: installs those of scripts/parts.sh that are missing.
# See find_mysql for `mysql-server`.
need_packages() {
    local name missing=()
    for name in $(printf '%s\n' "${@/#python-clients/python3-venv}" | sort -u); do
        [[ $name == mysql-server || $name == script-tools ]] || has "$name" || missing+=("$name")
    done
    [ ${#missing[@]} = 0 ] || package "A program" "${missing[@]}"
    [[ " $* " != *" script-tools "* ]] || scripts/lint.sh install
    [[ " $* " != *" python-clients "* ]] || need_python_clients
}

need_python_clients() {
    local pins
    pins=$(cksum "$PWD/crates/sekali-testkit/python.txt") # with the path, because an environment cannot be moved
    [ "$pins" != "$(cat target/python/pins 2>/dev/null)" ] || return 0
    echo "installing crates/sekali-testkit/python.txt" >&2
    rm -rf target/python
    python3 -m venv target/python
    target/python/bin/pip install --quiet --no-compile --disable-pip-version-check -r crates/sekali-testkit/python.txt
    echo "$pins" >target/python/pins
}

# conda_package FOLDER PACKAGE: installs a package of conda-forge into a new folder.
conda_package() {
    command -v micromamba >/dev/null || { echo "micromamba is missing; it installs $2" >&2; return 1; }
    echo "installing $2" >&2
    rm -rf "$1"
    micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "$2" >/dev/null
}

how_to_get_mysql="install micromamba, or set SEKALI_MYSQL_BIN to the folder that has MySQL's mysqld"

# MariaDB installs a mysqld, too.
is_mysql() {
    local version
    version=$("$1" --version 2>/dev/null) && [[ $version != *MariaDB* ]]
}

# Succeeds if the tests will find MySQL, for which Debian has no package.
# Installs it if micromamba is there.
find_mysql() {
    if [ -n "${SEKALI_MYSQL_BIN:-}" ]; then
        is_mysql "$SEKALI_MYSQL_BIN/mysqld" || { echo "SEKALI_MYSQL_BIN has no mysqld of MySQL" >&2; exit 1; }
        SEKALI_MYSQL_BIN=$(realpath "$SEKALI_MYSQL_BIN")
        return
    fi
    local program
    while read -r program; do
        is_mysql "$program" && return
    done < <(type -ap mysqld || true; echo target/mysql/bin/mysqld)
    conda_package "$PWD/target/mysql" mysql-server=8.4
}

need_mysql() {
    find_mysql || { echo "MySQL is missing: $how_to_get_mysql" >&2; exit 1; }
}

# Prints the path of mdBook, for which Debian has no package. Compiling it would take minutes, so
# this installs a built one if micromamba is there.
find_mdbook() {
    local program
    for program in mdbook target/mdbook/bin/mdbook; do
        [[ $("$program" --version 2>/dev/null) != "mdbook v0.5."* ]] || { command -v "$program" && return; }
    done
    conda_package "$PWD/target/mdbook" mdbook=0.5.2 && echo target/mdbook/bin/mdbook
}
