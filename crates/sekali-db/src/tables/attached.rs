//! Finds the views, triggers, grants and the like that are attached to a table itself, and not to
//! its name. They stay with the old table if another table takes over that name.

use crate::catalogue::query_catalogue;
use crate::conn::Conn;
use crate::error::DbError;
use crate::quoting::quoted;
use crate::value::Value;

/// A view, trigger, grant or the like.
struct DependentObject {
    /// The object's kind and name, as in "view mailing_list".
    label: String,
    /// What the object does, without its name or its table's name.
    /// `None` if another table cannot have an equivalent.
    definition: Option<String>,
}

/// The name that a table briefly gets on SQLite. SQLite records no dependencies, but a rename
/// rewrites every view and trigger that uses the table. Those can then be found by this name.
const PROBE: &str = "sekali_swap_probe";

const ON_SQLITE: &str = "select type || ' ' || name as label,
        case when tbl_name = ?1 then substr(sql, length('create trigger ' || name) + 1) end as definition
    from sqlite_schema where type in ('view', 'trigger') and instr(sql, ?1) > 0";

const ON_POSTGRES: &str = "with t as (select * from pg_class where oid = to_regclass(?))
    select case when r.rulename = '_RETURN' then pg_describe_object('pg_class'::regclass, r.ev_class, 0)
            else pg_describe_object(d.classid, d.objid, 0) end as label, null::text as definition
        from t join pg_depend d on (d.refclassid, d.refobjid) in (('pg_class'::regclass, t.oid), ('pg_type'::regclass, t.reltype))
        left join pg_rewrite r on d.classid = 'pg_rewrite'::regclass and r.oid = d.objid
        left join pg_policy p on d.classid = 'pg_policy'::regclass and p.oid = d.objid
        where r.oid is not null or p.polrelid <> t.oid or d.classid = 'pg_proc'::regclass
    union all select 'trigger ' || g.tgname,
            concat_ws(' ', 'trigger', g.tgtype, g.tgenabled, substring(pg_get_triggerdef(g.oid) from ' UPDATE OF (.+) ON '),
                substring(pg_get_triggerdef(g.oid) from ' FOR EACH .*'))
        from t join pg_trigger g on g.tgrelid = t.oid where not g.tgisinternal
    union all select 'grants to ' || case a.grantee when 0 then 'public' else a.grantee::regrole::text end,
            concat_ws(' ', 'grant', a.grantee, a.privilege_type, a.is_grantable, acls.attname)
        from (select null::name as attname, coalesce(relacl, acldefault('r', relowner)) as acl from t
            union all select attname, attacl from t join pg_attribute on attrelid = t.oid where not attisdropped) acls,
            aclexplode(acls.acl) a
    union all select 'the revoke of default privileges from ' || case a.grantee when 0 then 'public' else a.grantee::regrole::text end,
            concat_ws(' ', 'withheld', a.grantee, a.privilege_type)
        from t join pg_default_acl d on d.defaclobjtype = 'r' and d.defaclnamespace in (0, t.relnamespace), aclexplode(d.defaclacl) a
        where (a.grantee, a.privilege_type) not in
            (select grantee, privilege_type from aclexplode(coalesce(t.relacl, acldefault('r', t.relowner))))
    union all select 'replica identity', 'replica identity ' || relreplident::text from t where relreplident <> 'd'
    union all select 'row-level security', 'security' from t where relrowsecurity
    union all select 'forced row-level security', 'forced security' from t where relforcerowsecurity
    union all select 'policy ' || p.polname,
            replace(concat_ws(' ', 'policy', p.polcmd, p.polpermissive, p.polroles, pg_get_expr(p.polqual, t.oid), 'check',
                pg_get_expr(p.polwithcheck, t.oid)), quote_ident(t.relname) || '.', '')
        from t join pg_policy p on p.polrelid = t.oid
    union all select 'publication ' || p.pubname, 'publication ' || p.pubname
        from t join pg_publication_rel r on r.prrelid = t.oid join pg_publication p on p.oid = r.prpubid
    union all select 'parent table ' || i.inhparent::regclass::text, null from t join pg_inherits i on i.inhrelid = t.oid";

/// Only triggers stay behind on MySQL.
/// Views and grants refer to the name, so they apply to the new table.
const ON_MYSQL: &str = "select concat('trigger ', trigger_name) as label,
        concat_ws(' ', action_timing, event_manipulation, action_statement) as definition
    from information_schema.triggers
    where event_object_schema = coalesce(nullif(?, ''), database()) and event_object_table = ?";

/// Builds a statement for each sequence that the first table owns and the second uses, if
/// PostgreSQL allows the change of owner.
const SHARED_SEQUENCES: &str = "select format('alter sequence %s owned by %s.%I', s.oid::regclass, t.oid::regclass, a.attname) as sql
    from pg_depend owned join pg_class s on owned.classid = 'pg_class'::regclass and s.oid = owned.objid and s.relkind = 'S'
    join pg_depend used on used.classid = 'pg_attrdef'::regclass and used.refobjid = s.oid
    join pg_attrdef d on d.oid = used.objid join pg_attribute a on (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
    join pg_class t on (t.oid, t.relowner, t.relnamespace) = (d.adrelid, s.relowner, s.relnamespace)
    where owned.deptype = 'a' and owned.refobjid = to_regclass(?) and t.oid = to_regclass(?)";

/// Moves to `replacement` the ownership of the sequences that it shares with `table`, so that
/// `table` can be dropped.
///
/// On PostgreSQL, `create table b (like a including all)` shares the sequence of a `serial` column.
pub async fn hand_over_sequences(
    conn: &mut Conn<'_>,
    table: &str,
    replacement: &str,
) -> Result<(), DbError> {
    if !matches!(conn, Conn::Postgres { .. }) {
        return Ok(());
    }

    let names = [table, replacement].map(|name| quoted(name, '"'));
    let names = names.each_ref().map(|name| Value::Text(name));
    let statements: Vec<String> = conn
        .query(SHARED_SEQUENCES, &names, |row| row.get("sql"))
        .await?;
    for statement in statements {
        conn.change_tables(&statement).await?;
    }
    Ok(())
}

/// Lists the objects that are attached to `table` and have no equivalent on `replacement`.
///
/// It changes nothing, but needs a transaction that may write, because of the temporary rename on
/// SQLite.
pub async fn read_left_behind(
    conn: &mut Conn<'_>,
    table: &str,
    replacement: &str,
) -> Result<Vec<String>, DbError> {
    let old = read_attached(conn, table).await?;
    let new = read_attached(conn, replacement).await?;

    let has_equivalent = |old: &DependentObject| {
        old.definition.is_some() && new.iter().any(|new| new.definition == old.definition)
    };
    let mut labels: Vec<String> = old
        .into_iter()
        .filter(|old| !has_equivalent(old))
        .map(|old| old.label)
        .collect();
    labels.sort_unstable();
    labels.dedup();
    Ok(labels)
}

async fn read_attached(conn: &mut Conn<'_>, table: &str) -> Result<Vec<DependentObject>, DbError> {
    if !conn.is_local() {
        return query_attached(conn, table).await;
    }

    conn.savepoint(true).await?;
    conn.change_tables(&format!(
        "alter table {} rename to {PROBE}",
        quoted(table, '"')
    ))
    .await?;
    let attached = query_attached(conn, PROBE).await?;
    conn.roll_back_to_savepoint().await?;
    Ok(attached)
}

async fn query_attached(conn: &mut Conn<'_>, table: &str) -> Result<Vec<DependentObject>, DbError> {
    query_catalogue(conn, table, [ON_SQLITE, ON_POSTGRES, ON_MYSQL], |row| {
        Ok(DependentObject {
            label: row.get("label")?,
            definition: row.get("definition")?,
        })
    })
    .await
}
