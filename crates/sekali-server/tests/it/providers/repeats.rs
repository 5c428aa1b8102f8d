//! Types whose bodies repeat by design get past the replay guard, and no others do.

use sekali_verify::{EventIds, Preset};

use super::{preset, start};
use crate::support::assert_has;

#[test]
fn the_security_page_lists_every_such_type() {
    let page = include_str!("../../../../../SECURITY.md");
    for preset in Preset::all() {
        let lines: String = page
            .lines()
            .filter(|line| line.starts_with(&format!("| `{}` ", preset.name)))
            .collect();
        let named = preset
            .rules()
            .rules
            .iter()
            .filter(|rule| rule.repeats.is_some())
            .flat_map(|rule| &rule.types);
        for pattern in named
            .map(String::as_str)
            .chain((preset.map.event_id == Some(EventIds::Minted)).then_some("*"))
        {
            assert!(
                lines.contains(&format!("`{pattern}`")),
                "{}: {pattern}",
                preset.name
            );
        }
    }
}

#[test]
fn check_warns_of_an_effect_that_must_not_run_twice() {
    for (when, warns) in [("membership", true), ("*.added", true), ("issues.*", false)] {
        let effect = format!(
            "[[source.effect]]\nkind = 'sql'\norder = 'none'\nno_row = 'skip'\nwhen = ['{when}']\nstatements = ['delete from orders']"
        );
        let printed = start(&[preset("github")], &effect).succeeds(&["check"]);
        assert_has(&printed, "can be used");
        assert_eq!(
            printed.contains("may run twice for membership.added"),
            warns,
            "{printed}"
        );
    }
}

#[test]
fn an_effect_for_uninstalls_gets_a_warning() {
    let effect = "[[source.effect]]\nkind = 'sql'\nno_row = 'skip'\nwhen = ['app/uninstalled']\n\
        order = 'none'\nstatements = ['delete from orders']";
    let printed = start(&[preset("shopify")], effect).succeeds(&["check"]);
    assert_has(&printed, "may run twice for app/uninstalled");
    assert_has(&printed, "[repeating_type]");
}
