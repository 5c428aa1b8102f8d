//! Says which event types a source has a use for.
//! A provider's log and its objects have many more than any endpoint needs.

use std::sync::Arc;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::handled::{HandlerKind, Registration};
use sekali_model::pattern::{matches_pattern, patterns_overlap};
use sekali_sources::{Effect, ReconcileSettings, Source};
use sekali_status::handlers::registrations;

/// A source's effects, and the handlers that its applications have listed.
pub(crate) struct UsedTypes {
    source: Arc<Source>,
    /// The patterns of `reconcile.types`. A forward takes every type, but only gets those.
    subscribed: Vec<String>,
    /// Each handler with its destination.
    handlers: Vec<(String, Registration)>,
}

impl UsedTypes {
    pub(crate) async fn read(
        store: &Store,
        source: &Arc<Source>,
        settings: &ReconcileSettings,
    ) -> Result<Self> {
        Ok(Self {
            source: source.clone(),
            subscribed: source.mapping.rules.with_actions(&settings.types),
            handlers: registrations(store, source).await?,
        })
    }

    /// Returns whether an event of this type would run anything.
    pub(crate) fn is_used(&self, event_type: &str) -> bool {
        self.is_subscribed(event_type) && self.writes_rows(event_type)
            || self.is_used_beyond_rows(event_type)
    }

    /// Returns whether an event of this type would run something that an import leaves out, such as
    /// a ledger or a handler.
    pub(crate) fn is_used_beyond_rows(&self, event_type: &str) -> bool {
        self.is_subscribed(event_type)
            && (self.source.reads_customer_after(event_type) || self.runs_for_each(event_type))
    }

    /// Returns whether an event of this type only writes rows or causes a read.
    /// It then does no harm that another endpoint has handled the event too.
    pub(crate) fn is_harmless_twice(&self, event_type: &str) -> bool {
        (self.source.reads_customer_after(event_type) || self.writes_rows(event_type))
            && !self.runs_for_each(event_type)
    }

    fn writes_rows(&self, event_type: &str) -> bool {
        let mirror = self.source.mirror.as_ref();
        mirror.is_some_and(|mirror| mirror.takes(event_type))
            || self
                .source
                .importing_effects()
                .any(|effect| effect.matches(event_type))
    }

    fn runs_for_each(&self, event_type: &str) -> bool {
        let is_forwarded = self
            .source
            .forward()
            .is_some_and(|forward| !forward.is_for_app() || self.has_handler(|_| true, event_type));
        let mut left_out = self.source.left_out_effects();
        is_forwarded
            || left_out
                .any(|effect| effect.matches(event_type) && self.passes_on(effect, event_type))
    }

    /// Returns whether an import that writes an object makes up for every lost event with a type of
    /// this pattern.
    ///
    /// That is so with `import.handlers`, if nothing but rows and `latest` handlers takes those
    /// types.
    pub(crate) fn is_made_up_for_by_import(&self, pattern: &str) -> bool {
        let has_only_latest_handlers = |effect: &Effect| {
            let own = self
                .handlers
                .iter()
                .filter(|(to, _)| effect.destination() == Some(to));
            let own = Vec::from_iter(own.map(|(_, handler)| handler));
            let is_harmless = |handler: &&Registration| {
                handler.kind == HandlerKind::Latest
                    || !handler
                        .types
                        .iter()
                        .any(|own| patterns_overlap(own, pattern))
            };
            !own.is_empty() && own.iter().all(is_harmless)
        };
        let mut left_out = self
            .source
            .left_out_effects()
            .filter(|effect| effect.may_match(pattern));
        self.source.imports_to_handlers
            && self.source.forward().is_none()
            && left_out.all(has_only_latest_handlers)
    }

    /// Returns whether a ledger, a handler or the like names a type of this pattern.
    /// One that takes every type names none.
    pub(crate) fn is_named_beyond_rows(&self, pattern: &str) -> bool {
        let names = |own: &String| own != "*" && patterns_overlap(own, pattern);
        let mut left_out = self.source.left_out_effects();
        let mut handlers = self.handlers.iter();
        left_out.any(|effect| {
            effect.type_patterns().iter().any(names) && self.passes_on(effect, pattern)
        }) || handlers.any(|(_, handler)| handler.types.iter().any(names))
    }

    fn is_subscribed(&self, event_type: &str) -> bool {
        let mut patterns = self.subscribed.iter();
        patterns.any(|pattern| matches_pattern(pattern, event_type))
    }

    /// Returns false if an effect only sends these types to an application that has no handler for
    /// them.
    fn passes_on(&self, effect: &Effect, types: &str) -> bool {
        self.has_handler(|to| effect.destination() == Some(to), types)
    }

    /// An application that has never listed its handlers may have one for any type.
    fn has_handler(&self, is_application: impl Fn(&str) -> bool, types: &str) -> bool {
        let mut own = self
            .handlers
            .iter()
            .filter(|(to, _)| is_application(to))
            .peekable();
        own.peek().is_none()
            || own.any(|(_, handler)| handler.types.iter().any(|own| patterns_overlap(own, types)))
    }
}
