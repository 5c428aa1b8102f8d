# shellcheck shell=bash disable=SC2034 # ./test reads the variables
# The parts of ./test: which tests belong to each, and what each installs.

quick=(sqlite)
usual=("${quick[@]}" postgres guides)
all=("${usual[@]}" presets faults mariadb mysql libraries poolers brokers browser packages lints docs scripts released)

# part_of TARGET::NAME: sets `part`. TARGET is `unit`, or the name of the file or folder in a crate's tests/.
#
# The first match decides, so every test is in exactly one part.
part_of() {
    case $1 in
    # Each fills an inbox for a minute or more.
    *_in_a_full_inbox) part=soak ;;
    *under_kills*on_mysql* | *under_kills*in_p*) part=soak ;;
    # These start the binary hundreds of times, for code that all presets share.
    it::providers::startup::secrets_*_for_every_preset | it::storm::itself::each_preset_*) part=soak ;;

    *on_mysql*) part=mysql ;;
    *on_mariadb*) part=mariadb ;;
    unit::*on_postgres*) part=postgres ;;
    unit::*) part=sqlite ;;

    it::handlers::conformance::* | it::handlers::under_kills::* | it::handlers::storm::* | it::handlers::one_handler::*) part=libraries ;;
    it::handlers::libraries::* | it::handlers::starters::* | it::handlers::examples::* | it::handlers::released::*) part=libraries ;;
    it::handlers::round_trips::*) part=libraries ;;
    *::poolers::*) part=poolers ;;
    *browser*) part=browser ;;

    # These repeat one check for every preset.
    it::providers::corrections::* | it::providers::objects::* | it::providers::pairs::*) part=presets ;;
    it::providers::round_trip::* | it::providers::tables::* | it::vectors::bits::*) part=presets ;;
    *_for_every_preset | *_for_every_provider | *::each_preset_*) part=presets ;;
    it::setups::levels::* | it::setups::mistakes::* | it::setups::what_init_writes_*) part=presets ;;

    # These load or break a PostgreSQL server, and mostly wait for leases and timeouts.
    it::nodes::*on_postgres* | it::outages::*on_postgres* | it::incidents::*on_postgres*) part=faults ;;
    it::table_locks::*on_postgres* | it::queue::*on_postgres* | it::load::*on_postgres* | it::plans::*on_postgres*) part=faults ;;
    it::reconcile::balance::* | it::deploys::on_postgres::reload_names_*) part=faults ;;

    it::own_store::lock::* | *redis* | *nats* | *rabbitmq* | *sqs*) part=brokers ;;
    *in_php* | *in_python* | *in_node* | *the_guide*) part=guides ;;
    it::guide::* | it::examples::* | it::released::*example* | it::switch::handlers::*) part=guides ;;
    *on_postgres*) part=postgres ;;
    *) part=sqlite ;;
    esac
}

# repeats_a_rule PART CRATE::NAME: succeeds for a test that runs in this part only with --whole-matrix.
#
# Rules are the same code on every database, so SQLite and PostgreSQL test them. MariaDB and MySQL test SQL and locks,
# and the model tests combine the rules on them. A test that is not listed here runs on all four.
repeats_a_rule() {
    [[ $1 == mariadb || $1 == mysql ]] || return 1
    # Such a test was written for this server.
    [[ $2 != *_on_"$1" ]] || return 1
    local module modules=("${rules[@]}")
    if [ "$1" = mysql ]; then modules+=("${alike_on_mariadb[@]}"); fi
    for module in "${modules[@]}"; do
        if [[ ${2/::on_$1/} == "$module"* ]]; then return 0; fi
    done
    return 1
}

rules=(
    sekali::{effect_settings,fairness,mutations,order,panics,partial,permutations,presets,providers,ties,unusable}::
    sekali::{version_gaps,waking,rows::order,rows::rebuild}::
    sekali-server::{forwarded,handlers::order,handlers::storm,incidents,load::mixed,onboarding::payments}::
    sekali-server::{facts::overtaken,retries,storm::itself,test_command::faults}::
    sekali-server::{ordering::states::every_order,nodes::restarts_of_redis,deploys::reload_names}
)
# Slow scenarios with faults, and libraries, which use one driver and the same statements for both servers.
alike_on_mariadb=(
    sekali-server::{alerts,queue,outages,duplicates::shared_database}::
    sekali-server::nodes::{a_,an_,restarts_}
    sekali-server::handlers::conformance::{sqlalchemy,async_sqlalchemy,dbapi,drizzle,prisma,laravel}
)

# The scenarios that run on every database server use Redis as a lock, and move the clocks of nodes.
scenarios="util-linux redis-server faketime"
examples="php-cli python3 nodejs script-tools"
php_frameworks="php-laravel-framework php-nyholm-psr7 composer php-zip curl openssl"
go="golang-go golang-github-lib-pq-dev golang-github-mattn-go-sqlite3-dev"
rails="ruby ruby-railties ruby-activerecord ruby-pg ruby-sqlite3 puma"

# Debian's packages, and three that scripts/install.sh installs below target/. The tests of a part may use no others.
declare -A packages_of=(
    [postgres]="postgresql $scenarios"
    [faults]="postgresql $scenarios"
    [guides]="postgresql util-linux $examples php-sqlite3 php-pgsql nginx curl jq openssl"
    [mariadb]="mariadb-server $scenarios $examples $php_frameworks php-mysql nginx"
    # MariaDB's client also talks to MySQL.
    [mysql]="mysql-server mariadb-server $scenarios $examples $php_frameworks php-mysql"
    [libraries]="postgresql util-linux $examples $php_frameworks phpunit php-sqlite3 php-pgsql $go $rails"
    [poolers]="postgresql pgbouncer util-linux php-cli"
    [brokers]="redis-server nats-server rabbitmq-server util-linux python-clients curl jq"
    [browser]="chromium chromium-driver python-clients"
    [packages]="python3-venv npm dpkg-dev"
    [scripts]="shellcheck script-tools php-codesniffer phpmd phpunit $php_frameworks $go rubocop"
)
