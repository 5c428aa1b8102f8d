# shellcheck shell=bash disable=SC2034 # the benchmarks read the variables
# Builds Sekali unless SEKALI names a binary, changes to a temporary folder, and starts a private
# PostgreSQL at $url. At the end, that server and the process $server are stopped.

source scripts/install.sh
need postgres postgresql
need python3 python3
need setpriv util-linux
source bench/support/binary.sh

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
# PostgreSQL refuses to run as root.
as_owner() { if [ "$(id -u)" = 0 ]; then setpriv --reuid postgres --regid postgres --init-groups "$@"; else "$@"; fi; }

work=$(mktemp -d) programs=$(pg_config --bindir) database=$(free_port) server=
trap '[ -z "$server" ] || kill "$server"; as_owner "$programs/pg_ctl" -s -D data -m immediate stop; rm -rf "$work"' EXIT
chmod 777 "$work"
cd "$work" || exit
as_owner "$programs/initdb" -D data -A trust -U postgres -E UTF8 --no-sync >/dev/null
as_owner "$programs/pg_ctl" -s -D data -l log -w start \
    -o "-p $database -k $work -c listen_addresses=127.0.0.1 -c max_wal_size=8GB"
url=postgres://postgres@127.0.0.1:$database/postgres
