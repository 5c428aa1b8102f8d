//! The console's tabs, each with the number of its entries.

use std::collections::BTreeMap;

use maud::{Markup, html};
use sekali_db::error::Result;
use sekali_status::reports::{CountLists, CountedList, ListLength};

use crate::state::ConsoleState;

/// A tab of the header. It opens its first page, and shows that page's count.
struct Tab {
    name: &'static str,
    pages: &'static [TabPage],
}

struct TabPage {
    path: &'static str,
    title: &'static str,
    count: Option<CountedList>,
}

const fn page(path: &'static str, title: &'static str, count: Option<CountedList>) -> TabPage {
    TabPage { path, title, count }
}

const TABS: [Tab; 6] = [
    Tab {
        name: "Overview",
        pages: &[page("/", "Overview", None)],
    },
    Tab {
        name: "Events",
        pages: &[
            page("/events", "Events", Some(CountedList::Events)),
            page("/replays", "Replays", Some(CountedList::Replays)),
        ],
    },
    Tab {
        name: "Failures",
        pages: &[
            page("/failures", "Failures", Some(CountedList::Failures)),
            page("/refusals", "Refused", Some(CountedList::Refused)),
            page("/variants", "Variants", Some(CountedList::Variants)),
        ],
    },
    Tab {
        name: "Entities",
        pages: &[page("/entities", "Entities", Some(CountedList::Entities))],
    },
    Tab {
        name: "Setup",
        pages: &[
            page("/sources", "Sources", None),
            page("/destinations", "Destinations", None),
        ],
    },
    Tab {
        name: "Audit",
        pages: &[page("/audit", "Audit log", Some(CountedList::Audit))],
    },
];

impl Tab {
    fn has(&self, title: &str) -> bool {
        self.pages.iter().any(|page| page.title == title)
    }
}

/// The tabs as one page shows them.
pub(super) struct Tabs<'t> {
    /// The title of that page.
    pub(super) title: &'t str,
    lengths: BTreeMap<CountedList, ListLength>,
}

impl<'t> Tabs<'t> {
    /// Creates tabs without counts, for when the database does not answer.
    pub(super) fn uncounted(title: &'t str) -> Self {
        let lengths = BTreeMap::new();
        Self { title, lengths }
    }

    /// Counts the lists whose tabs the page shows.
    pub(super) async fn counted(console: &ConsoleState, title: &'t str) -> Result<Self> {
        let shown = TABS.iter().flat_map(|tab| {
            if tab.has(title) {
                tab.pages
            } else {
                &tab.pages[..1]
            }
        });
        let count = CountLists {
            lists: shown.filter_map(|page| page.count).collect(),
            has_forward: console.has_forward(),
        };
        let lengths = console.store.read(count).await?;
        Ok(Self { title, lengths })
    }

    /// Renders the tabs of the header.
    pub(super) fn header(&self) -> Markup {
        html! {
            nav aria-label="Pages" {
                @for tab in &TABS { (self.link(&tab.pages[0], tab.name, tab.has(self.title))) }
            }
        }
    }

    /// Renders the pages of the current tab, if it has several.
    pub(super) fn pages(&self) -> Markup {
        let current = TABS.iter().find(|tab| tab.has(self.title));
        html! {
            @if let Some(tab) = current.filter(|tab| tab.pages.len() > 1) {
                nav.tabs.pages aria-label={ "Pages of " (tab.name) } {
                    @for page in tab.pages { (self.link(page, page.title, page.title == self.title)) }
                }
            }
        }
    }

    fn link(&self, page: &TabPage, name: &str, is_current: bool) -> Markup {
        let length = page.count.and_then(|list| self.lengths.get(&list));
        let needs_attention = matches!(
            page.count,
            Some(CountedList::Failures | CountedList::Variants)
        );
        html! {
            a href=(page.path) aria-current=[is_current.then_some("page")] {
                (name)
                @if let Some(length) = length {
                    " " span.count.bad[needs_attention && length.0 > 0] data-count=(page.path) { (length) }
                }
            }
        }
    }
}
