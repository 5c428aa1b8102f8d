//! Closes tables to the roles that a platform exposes to the internet.
//!
//! Supabase grants each new table in `public` to `anon` and `authenticated`, and serves it over
//! HTTP. Anyone could then read the bodies, or insert an event that no provider has sent.

use super::literal;

/// Returns a PostgreSQL statement that revokes all rights of `PUBLIC`, `anon` and `authenticated`
/// on those of the tables that exist, and on their sequences. It changes nothing that is closed.
pub fn revoke_public<'t>(tables: impl IntoIterator<Item = &'t str>) -> String {
    let tables = Vec::from_iter(tables.into_iter().map(|name| {
        let is_plain = !name.contains(['\\', '\'']);
        let name = if is_plain {
            format!("'{name}'")
        } else {
            literal(name)
        };
        format!("to_regclass({name})")
    }));
    format!(
        "do $revoke$ declare command text; begin for command in
    with own (id) as (select unnest(array[{}])::oid)
    select distinct format('revoke all on %s from %s', c.oid::regclass, coalesce(r.rolname, 'public'))
    from pg_class c join pg_attribute a on a.attrelid = c.oid
        cross join aclexplode(c.relacl || a.attacl) acl left join pg_roles r on r.oid = acl.grantee
    where (acl.grantee = 0 or r.rolname in ('anon', 'authenticated')) and (c.oid in (select id from own)
        or c.relkind = 'S' and c.oid in (select objid from pg_depend join own on refobjid = id))
loop execute command; end loop; end $revoke$;\n",
        tables.join(", ")
    )
}
