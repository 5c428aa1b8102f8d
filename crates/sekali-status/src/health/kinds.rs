//! The declaration of every problem, most urgent first. The tables in `docs/reference/monitoring.md` are generated from it.

use serde::{Deserialize, Serialize};

use crate::watch::fields::FieldFault;

/// All that commands, the console, alerts and the reference know about one kind of problem.
#[derive(Debug)]
pub struct ProblemSpec {
    /// What it means, in Markdown.
    pub means: &'static str,
    /// How soon the problem is reported, in Markdown.
    pub reported_after: &'static str,
    /// What it is about.
    pub subject: ProblemSubject,
    /// The console page that deals with the problem. `{subject}` is replaced by the id of its source or destination.
    pub link: &'static str,
    /// The label of the link, if that page has a button that deals with it.
    pub button: Option<&'static str>,
    /// How `doctor` rates the problem. A detector may lower the level for a particular case.
    pub level: DoctorLevel,
    /// The cases in which its detector lowers the level, in Markdown.
    pub level_exceptions: &'static str,
    /// The problems that explain this one. The verdict leaves this one out while such a problem has the same subject, as [`HiddenBy`] describes.
    pub hidden_by: HiddenBy,
    /// How an operator dismisses the problem, to say that it is intended.
    pub dismissal: DismissalRule,
    /// Whether its `at` moves forward even if nothing new has gone wrong. Only a higher count then repeats its alert.
    pub time_advances: bool,
    /// Whether its `error` is a list of a sender's types or ids. `doctor` then does not call it the last error.
    pub error_lists_items: bool,
}

/// What a problem is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemSubject {
    /// Sekali itself.
    Receiver,
    /// One source.
    Source,
    /// One destination.
    Destination,
}

/// How `doctor` rates a problem. `status` has no levels, and fails for every problem.
///
/// People start the receiver with `doctor && serve`, so an error keeps the server from starting. A problem is therefore an error only
/// if deliveries or events fail now, and starting a server would not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DoctorLevel {
    /// It is left out, because `doctor` checks the same thing itself.
    OwnCheck,
    /// It is a warning.
    Warning,
    /// It is an error while a server runs, and otherwise a warning.
    ErrorWhileServing,
    /// It is an error.
    Error,
}

/// The problems of the same subject that explain a problem.
#[derive(Clone, Copy, Debug)]
pub enum HiddenBy {
    /// Any of these.
    Any(&'static [ProblemKind]),
    /// Any of these, if it has the same count and so covers all of the items.
    SameCount(&'static [ProblemKind]),
}

/// How a problem is dismissed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DismissalRule {
    /// It cannot be dismissed, and ends only when its cause does.
    Never,
    /// `sources dismiss` stores the [causes](super::HealthProblem::to_dismiss) that its detector has named. The detector then
    /// leaves those out.
    Causes,
    /// `sources dismiss` accepts this fault for the source's fields.
    Fields(FieldFault),
    /// `sources dismiss` settles the source's objects whose events were lost.
    Payments,
    /// `destinations dismiss` takes the names of the handlers.
    Handlers,
}

/// The fields that a declaration may leave out.
const USUAL: ProblemSpec = ProblemSpec {
    means: "",
    reported_after: "",
    subject: ProblemSubject::Source,
    link: "",
    button: None,
    level: DoctorLevel::Warning,
    level_exceptions: "",
    hidden_by: HiddenBy::Any(&[]),
    dismissal: DismissalRule::Never,
    time_advances: false,
    error_lists_items: false,
};

/// Generates [`ProblemKind`] and the [`ProblemSpec`] of each of its variants. The first four fields are required.
macro_rules! problems {
    ($($kind:ident {
        means: $means:literal,
        reported_after: $after:literal,
        subject: $subject:ident,
        link: $link:literal,
        $($field:ident: $value:expr,)*
    })*) => {
        /// The kinds of problems, most urgent first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "snake_case")]
        #[expect(missing_docs, reason = "with comments, the OpenAPI document would no longer have a plain enum")]
        pub enum ProblemKind {
            $($kind,)*
        }

        impl ProblemKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Returns its declaration.
            pub fn spec(self) -> &'static ProblemSpec {
                match self {
                    $(Self::$kind => &ProblemSpec {
                        means: $means,
                        reported_after: $after,
                        subject: ProblemSubject::$subject,
                        link: $link,
                        $($field: $value,)*
                        ..USUAL
                    },)*
                }
            }
        }
    };
}

problems! {
    NoServer {
        means: "no node receives webhooks",
        reported_after: "at once; after a crash on PostgreSQL or MySQL, 25 s",
        subject: Receiver,
        link: "/#nodes",
    }
    StoreUnavailable {
        means: "the database is down, full or read-only, so deliveries get 503",
        reported_after: "the first failure",
        subject: Receiver,
        link: "/#nodes",
        level: DoctorLevel::ErrorWhileServing,
        time_advances: true,
    }
    Stalled {
        means: "a source's events are [stored, but not applied](#if-no-event-is-applied)",
        reported_after: "20 s; 15 s for [a lock](#if-a-table-is-locked); at once if an effect [does not fit its \
            table](../run/change.md)",
        subject: Source,
        link: "/?source={subject}",
        level: DoctorLevel::Error,
        level_exceptions: "An effect that does not fit its table fails it only while a server runs. A lock is a warning, and so is a \
            stall without a database error",
        time_advances: true,
    }
    CertificateExpiring {
        means: "the certificate of `[tls]` that a node serves expires within 3 days, or has expired. From 14 days before, it is a note",
        reported_after: "at once",
        subject: Receiver,
        link: "/#nodes",
    }
    SecretEnded {
        means: "all of a source's secrets have expired",
        reported_after: "at once",
        subject: Source,
        link: "/sources",
    }
    SecretsQueryFailed {
        means: "a source's [`secrets_query`](sources.md#a-secret-for-each-tenant) fails, so deliveries get 503",
        reported_after: "the first failure",
        subject: Source,
        link: "/sources#source-{subject}",
        level: DoctorLevel::OwnCheck,
        time_advances: true,
    }
    NoTenants {
        means: "a source's `secrets_query` returns no rows, although tenants have sent events",
        reported_after: "the query's next run",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
        time_advances: true,
    }
    WrongSignatures {
        means: "a source's last delivery and half of its last 20 within a day had a [wrong signature](#if-the-secret-is-wrong). \
            With `secrets_query`, [several tenants are refused and none succeeds](sources.md#if-a-tenant-is-refused)",
        reported_after: "at once; with `secrets_query`, up to 15 min",
        subject: Source,
        link: "/refusals?source={subject}#kept",
    }
    SignatureContradicted {
        means: "a source has dead letters whose unsigned status contradicts a signed field, such as a Midtrans `settlement` with \
            the code 201; `sekali events dismiss` ends it",
        reported_after: "at once",
        subject: Source,
        link: "/failures?source={subject}#failed",
    }
    DeliveriesRejected {
        means: "as `wrong_signatures`, but for another reason, such as [the time](#if-a-clock-is-wrong), size or address",
        reported_after: "five deliveries",
        subject: Source,
        link: "/refusals?source={subject}",
    }
    DeliveriesLost {
        means: "a sender that does not retry [got 503](#after-an-outage)",
        reported_after: "the outage",
        subject: Source,
        link: "/refusals?source={subject}#lost",
        button: Some("Mark as settled"),
    }
    PaymentUnhandled {
        means: "an import has found [an object with a change for which no event ran](import.md#without-a-log), such as a payment or a \
            refund",
        reported_after: "the comparison",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Payments,
        error_lists_items: true,
    }
    EndpointWrong {
        means: "[the endpoint at the provider](import.md#the-endpoint) is missing or disabled, has another mode or version, or \
            lacks a type",
        reported_after: "the check",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
        level: DoctorLevel::OwnCheck,
    }
    FetchFailed {
        means: "the last 50 events of a source with [`fetch`](import.md#fetch) include a full event, or five unknown ids and no \
            known one",
        reported_after: "at once",
        subject: Source,
        link: "/events?source={subject}",
    }
    WrongEnvironment {
        means: "a source has ignored live events because it was [set to `test`](sources.md#test-and-live-events), or all of its \
            events are of the other environment",
        reported_after: "one event",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
    }
    TransitionIgnored {
        means: "[a transition](effects.md#ignored-transitions) has timed out, or its row is closed in a state that no event gave it",
        reported_after: "one event",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
        error_lists_items: true,
    }
    EventsIgnored {
        means: "a source's events [do nothing](#events-that-do-nothing) and a likely cause is known, or an effect's `when` has a \
            typo",
        reported_after: "20 events",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
        error_lists_items: true,
    }
    EventFailing {
        means: "an event has failed twice, or three have failed and none has succeeded since",
        reported_after: "20 s",
        subject: Source,
        link: "/failures?source={subject}#retrying",
        button: Some("Retry"),
        level: DoctorLevel::ErrorWhileServing,
        time_advances: true,
    }
    DestinationUnavailable {
        means: "a destination takes no message, for one of [these causes](#if-a-destination-fails). This ends when it takes one \
            again, not when its messages become dead letters",
        reported_after: "20 s, or five failures and 5 s without an answer",
        subject: Destination,
        link: "/destinations/{subject}?status=received#messages",
        button: Some("Try now"),
    }
    MessageFailing {
        means: "a message has failed twice, or three have failed and none has succeeded since",
        reported_after: "20 s",
        subject: Destination,
        link: "/destinations/{subject}?status=received#messages",
        button: Some("Try now"),
        level: DoctorLevel::ErrorWhileServing,
        level_exceptions: "It is a warning if the destination only leaves some messages unanswered",
        time_advances: true,
    }
    HandlerMissing {
        means: "a handler that has run for a type [no longer takes it](#handlers)",
        reported_after: "the next event, and 15 s after an answer last named it",
        subject: Destination,
        link: "/destinations#handlers",
        dismissal: DismissalRule::Handlers,
        error_lists_items: true,
    }
    HandlerSourceUnknown {
        means: "an application has handlers for a source that is not configured",
        reported_after: "its next event, or `doctor`",
        subject: Destination,
        link: "/destinations#handlers",
        dismissal: DismissalRule::Handlers,
    }
    HandlerWritesBeside {
        means: "a handler without `strict` wrote beside its event's transaction",
        reported_after: "2 s",
        subject: Destination,
        link: "/destinations#handlers",
        dismissal: DismissalRule::Handlers,
    }
    ConfigNotLoaded {
        means: "a [reload](operations.md#reload) failed or waits, a setting needs a restart, or the file has changed",
        reported_after: "at once; for a changed file, 15 s",
        subject: Receiver,
        link: "/#nodes",
    }
    OrderLost {
        means: "a table has lost its stored order, [as after a rename](../run/change.md#renames). This is found in a sample of 50 \
            rows of each table and 30 entities of each source. It ends with `sekali rebuild TABLE --order-only`. `sekali sources \
            dismiss SOURCE order_lost` accepts the present loss, also for `check`",
        reported_after: "at once; a minute on a running node",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
    }
    EventsMismatched {
        means: "an event [does not match its effects](#events-that-do-not-match), although nothing failed",
        reported_after: "one event",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
        error_lists_items: true,
    }
    TimesShifted {
        means: "an event counts as older than one that it follows, because that one was stored [with another \
            `time_offset`](columns.md#time-zones)",
        reported_after: "at once",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
        error_lists_items: true,
    }
    SourceSilent {
        means: "a source that usually sends often [has stopped](#silent-sources)",
        reported_after: "`alerts.silence` or more",
        subject: Source,
        link: "/?source={subject}",
    }
    EventsMissing {
        means: "a provider [lists events](../run/repair.md#find-webhooks-that-never-came) that the inbox lacks",
        reported_after: "the comparison",
        subject: Source,
        link: "/?source={subject}",
    }
    TypeNotReceived {
        means: "a provider lists events that an effect or handler takes, from [before the first webhook of their \
            type](operations.md#types-that-have-never-arrived)",
        reported_after: "the comparison",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
    }
    RowsDiffer {
        means: "a [scheduled import](import.md#schedules) has found rows that are not what the provider has",
        reported_after: "the comparison",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Causes,
    }
    FieldMissing {
        means: "a mapped field that was always there [is missing in all new events](#missing-fields)",
        reported_after: "five events",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Fields(FieldFault::Vanished),
    }
    FieldChanged {
        means: "a mapped field [has changed](#changed-fields) between a plain value, an object and a list",
        reported_after: "five events",
        subject: Source,
        link: "/sources#source-{subject}",
        button: Some("Dismiss"),
        dismissal: DismissalRule::Fields(FieldFault::Changed),
    }
    EventDeadLetter {
        means: "a source has dead letters",
        reported_after: "at once",
        subject: Source,
        link: "/failures?source={subject}#failed",
        button: Some("Retry"),
        hidden_by: HiddenBy::SameCount(&[ProblemKind::SignatureContradicted, ProblemKind::FetchFailed]),
    }
    EventBacklog {
        means: "the oldest event has waited too long",
        reported_after: "`alerts.backlog`",
        subject: Source,
        link: "/events?source={subject}",
        hidden_by: HiddenBy::Any(&[ProblemKind::Stalled, ProblemKind::EventFailing]),
        time_advances: true,
    }
    MessageDeadLetter {
        means: "a destination has dead letters",
        reported_after: "at once",
        subject: Destination,
        link: "/destinations/{subject}?status=dead_letter#messages",
        button: Some("Retry"),
    }
    MessageBacklog {
        means: "the oldest message has waited too long, and no operator paused its destination. Also if messages wait for a \
            destination that is neither configured nor [`retired`](configuration.md)",
        reported_after: "`alerts.backlog`; at once for such a destination",
        subject: Destination,
        link: "/destinations/{subject}",
        hidden_by: HiddenBy::Any(&[ProblemKind::DestinationUnavailable, ProblemKind::MessageFailing]),
        time_advances: true,
    }
    ReconcileFailed {
        means: "the last scheduled comparison failed, for example on an expired key. Also if the log did not go back far enough, \
            or the source has never received any of its events",
        reported_after: "the comparison",
        subject: Source,
        link: "/?source={subject}",
    }
    ImportFailed {
        means: "the last scheduled import failed or was incomplete",
        reported_after: "the comparison",
        subject: Source,
        link: "/?source={subject}",
    }
    InconsistentDuplicate {
        means: "different content arrived under a known id, or [a known body under a new id](#repeated-bodies), and has not been \
            reviewed",
        reported_after: "at once",
        subject: Source,
        link: "/variants",
        button: Some("Review"),
    }
    SecretEnding {
        means: "a source's secret expires within `alerts.secret_ends`",
        reported_after: "at once",
        subject: Source,
        link: "/sources",
        level: DoctorLevel::OwnCheck,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_sources_dismiss_takes_is_about_a_source_and_leads_to_its_button() {
        for kind in ProblemKind::ALL {
            let spec = kind.spec();
            if !matches!(
                spec.dismissal,
                DismissalRule::Never | DismissalRule::Handlers
            ) {
                assert_eq!(
                    (spec.subject, spec.link, spec.button),
                    (
                        ProblemSubject::Source,
                        "/sources#source-{subject}",
                        Some("Dismiss")
                    ),
                    "{kind}"
                );
            }
        }
    }
}
