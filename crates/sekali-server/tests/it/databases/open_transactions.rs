//! `doctor` warns of the open transactions that keep PostgreSQL from removing dead rows.

use crate::support::{Database, Kind, Start};

/// Hides `pg_stat_activity` behind a copy in which the test's sessions began eleven minutes ago.
const AGED_SESSIONS: &str = "
do $$ begin
    execute format(
        'create view public.pg_stat_activity as select %s, xact_start - case application_name
         when ''aged'' then interval ''11 minutes'' else interval ''0'' end as xact_start
         from pg_catalog.pg_stat_activity',
        (select string_agg(attname, ', ') from pg_attribute
         where attrelid = 'pg_catalog.pg_stat_activity'::regclass and attname <> 'xact_start'));
    execute format('alter database %I set search_path = public, pg_catalog', current_database());
end $$;
create table notes (n int)";

#[test]
#[ignore = "needs PostgreSQL"]
fn doctor_warns_of_an_idle_transaction_only_if_it_blocks_vacuum_on_postgres() {
    let database = Database::borrow(Kind::Postgres, &[]);
    database.sql(AGED_SESSIONS);
    let start = Start::new("[[source]]\nid = 'shop'\nunsigned = true\nmap.event_id = '/id'\n")
        .file("schema.sql", "select 1")
        .store(&format!("url = '{}'", database.url("postgres")));
    start.succeeds(&["migrate"]);

    for (opening, blocks_vacuum) in [
        ("begin;", false),
        ("begin; insert into notes values (1);", true),
        ("begin isolation level repeatable read;", true),
    ] {
        let sql = format!("set application_name = 'aged'; {opening} select 1;\n");
        let _session = database.session(&sql);
        let printed = start.succeeds(&["doctor"]);
        let warns = printed.contains("has been open for 11 minutes");
        assert_eq!(warns, blocks_vacuum, "{opening}: {printed}");
    }
}
