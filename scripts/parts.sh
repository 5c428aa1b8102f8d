# shellcheck shell=bash disable=SC2034 # ./test reads the variables
# The parts of ./test: which tests belong to each, and what each installs.

quick=(lints sqlite)
usual=("${quick[@]}" postgres guides)
all=("${usual[@]}" mariadb mysql libraries poolers brokers browser packages docs scripts)

# part_of TARGET::NAME: sets `part`. TARGET is `unit`, or the name of the file or folder in a crate's tests/.
#
# The first match decides, so every test is in exactly one part.
part_of() {
    case $1 in
    # Each fills an inbox for a minute or more.
    *_in_a_full_inbox) part=soak ;;
    # On MySQL these scenarios would add minutes. They run on the other two servers.
    it::alerts::on_mysql::* | it::queue::on_mysql::* | it::outages::*on_mysql::* | it::incidents::on_mysql::*) part=soak ;;
    *::shared_database::on_mysql::* | *::mixed::on_mysql::*) part=soak ;;
    it::nodes::on_mysql::kills_*) part=mysql ;;
    it::nodes::on_mysql::*) part=soak ;;

    *under_kills*on_mysql* | *under_kills*in_p*) part=soak ;;

    *on_mysql*) part=mysql ;;
    *on_mariadb*) part=mariadb ;;
    unit::*on_postgres*) part=postgres ;;
    unit::*) part=sqlite ;;

    it::handlers::conformance::* | it::handlers::under_kills::* | it::handlers::storm::*) part=libraries ;;
    it::handlers::libraries::* | it::handlers::starters::* | it::handlers::examples::* | it::handlers::released::*) part=libraries ;;
    *::poolers::*) part=poolers ;;
    *browser*) part=browser ;;
    it::nodes::on_postgres::*) part=postgres ;;
    it::own_store::lock::* | *redis* | *nats* | *rabbitmq* | *sqs*) part=brokers ;;
    *in_php* | *in_python* | *in_node* | *the_guide*) part=guides ;;
    it::guide::* | it::examples::* | it::released::*example* | it::switch::handlers::*) part=guides ;;
    *on_postgres*) part=postgres ;;
    *) part=sqlite ;;
    esac
}

# The scenarios that run on every database server use Redis as a lock, and move the clocks of nodes.
scenarios="util-linux redis-server faketime"
examples="php-cli python3 nodejs script-tools"
php_frameworks="php-laravel-framework php-nyholm-psr7 composer php-zip curl openssl"

# Debian's packages, and three that scripts/install.sh installs below target/. The tests of a part may use no others.
declare -A packages_of=(
    [postgres]="postgresql $scenarios"
    [guides]="postgresql util-linux $examples php-sqlite3 php-pgsql nginx curl jq openssl"
    [mariadb]="mariadb-server $scenarios $examples $php_frameworks php-mysql nginx"
    # MariaDB's client also talks to MySQL.
    [mysql]="mysql-server mariadb-server $scenarios $examples $php_frameworks php-mysql"
    [libraries]="postgresql util-linux $examples $php_frameworks php-sqlite3 php-pgsql"
    [poolers]="postgresql pgbouncer util-linux php-cli"
    [brokers]="redis-server nats-server rabbitmq-server util-linux python-clients curl jq"
    [browser]="chromium chromium-driver python-clients"
    [packages]="python3-venv npm dpkg-dev"
    [scripts]="shellcheck script-tools php-codesniffer phpmd $php_frameworks"
)
