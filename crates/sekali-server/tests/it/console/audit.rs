//! The audit page: filters, plain words and paging.

use super::Console;
use crate::support::{ORDERS, assert_has};

#[test]
fn entries_are_filtered_and_paged_within_a_bounded_scan() {
    let console = Console::start_with(ORDERS, &[("USER", "ana")]);
    console.server.edit(
        r#"insert into webhook_audit (at_ms, who, role, action, subject)
           values (1, 'Émile', 'operator', 'events.redrive', '{"source":"orders","reason":null}');
           with recursive n(i) as (select 1 union all select i + 1 from n where i < 11000)
           insert into webhook_audit (at_ms, who, role, action, subject)
           select i * 60000, 'bob', 'viewer', 'event.look', 'e' from n"#,
    );
    let cookie = console.log_in(&console.token("ops", "viewer"));
    for (query, rows, says) in [
        ("user=BOB", 100, "/audit?user=BOB&amp;before=10902"),
        ("changes=true", 1, "not been searched yet"),
        ("changes=true&before=1003", 1, ">source: orders<"),
        ("user=%C3%A9&until=1970-01-01T01:00:00Z", 1, "Émile"),
        ("until=1970-01-01T00:03:00Z", 3, "Retried events <code>"),
        ("action=token.create", 1, "ana (command line)"),
        ("since=1h", 1, "for ops (viewer)"),
        ("subject=%25", 0, "No entries"),
        ("since=soon&user=bob", 0, "value=\"bob\""),
    ] {
        let page = console.page(&format!("/audit?{query}"), &cookie).text();
        assert_eq!(
            page.matches("data-label=\"Action\"").count(),
            rows,
            "{query}"
        );
        assert_has(&page, says);
    }
}
