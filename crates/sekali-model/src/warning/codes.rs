//! The declaration of every warning. `docs/reference/warnings.md` is generated from it.
//!
//! A code never changes its meaning. A new one goes at the end, with `strict: OnlyAll` unless it is about a new key.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::spec::{Strictness, WarningCommand, WarningSearch, WarningSpec};

/// Writes the enum and the [`WarningSpec`] of each of its variants.
macro_rules! warnings {
    ($($(#[$doc:meta])* $code:ident {
        strict: $strict:ident, found_by: $search:ident, shown_by: [$($command:ident),+],
        meaning: $meaning:literal,
        remedy: $remedy:literal,
    })*) => {
        /// The stable name of a kind of risk.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        #[non_exhaustive]
        pub enum WarningCode {
            $($(#[$doc])* $code,)*
        }

        impl WarningCode {
            /// Every code.
            #[doc(hidden)]
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// Returns its declaration.
            #[doc(hidden)]
            pub fn spec(self) -> &'static WarningSpec {
                match self {
                    $(Self::$code => &WarningSpec {
                        strict: Strictness::$strict,
                        found_by: WarningSearch::$search,
                        shown_by: &[$(WarningCommand::$command),+],
                        meaning: $meaning,
                        remedy: $remedy,
                    },)*
                }
            }
        }
    };
}

warnings! {
    /// The connection to the database is less protected than its URL suggests.
    DatabaseTls {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "the connection is less protected than its URL suggests",
        remedy: "see [TLS](databases.md#tls)",
    }
    /// The server cannot repair a page that a crash left half written.
    TornPages {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "`innodb_doublewrite = DETECT_ONLY` cannot repair a half-written page",
        remedy: "set it to `ON`",
    }
    /// The server's binary log refuses writes at READ COMMITTED.
    BinlogFormat {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "`binlog_format = STATEMENT` refuses Sekali's writes",
        remedy: "set it to `ROW` or `MIXED`",
    }
    /// The URL leads to a transaction pooler, and the configuration does not say so.
    UndeclaredPooler {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "`store.url` leads to a transaction pooler",
        remedy: "see [poolers](databases.md#poolers)",
    }
    /// The key of an upsert has no unique index that it can use.
    NoUniqueKey {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "the key of an upsert has no unique index that it can use",
        remedy: "run the `create unique index` statement in the warning",
    }
    /// An upsert does not fill a `not null` column without a default.
    UnfilledColumn {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "an upsert does not fill a `not null` column without a default",
        remedy: "add the `insert_only` column or run the statement in the warning; accept this if your own code, another effect \
            or a trigger creates the rows",
    }
    /// A mapped value can never fit the type of its column.
    TypeMismatch {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "a literal, an `event:` field or a preset's field can never fit [its column's type](columns.md#types), or the \
            column is generated",
        remedy: "map another field, or change the type",
    }
    /// A mapped column got NULL from every recent event.
    AlwaysNull {
        strict: Always, found_by: RecentEvents, shown_by: [Doctor],
        meaning: "an upsert matched 100 or more of its source's last 1,000 events, and none filled a mapped column",
        remedy: "correct the path and run `sekali rebuild TABLE --columns NAME`; accept this if the field is rare",
    }
    /// Row-level security may hide rows from Sekali's role.
    RowSecurity {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "row-level security may hide rows from Sekali's role",
        remedy: "run the `create policy` statement in the warning; accept this if your policies are meant to apply",
    }
    /// A key's collation treats different ids as equal.
    LooseKey {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "a key's collation treats different ids as equal",
        remedy: "use the collation that the warning names; accept this if ids never differ only in case",
    }
    /// The database would refuse the largest body that a source accepts.
    PacketTooSmall {
        strict: Always, found_by: PacketSize, shown_by: [Check],
        meaning: "the database would refuse the largest body that a source accepts",
        remedy: "raise `max_allowed_packet`, or lower `server.max_body`",
    }
    /// A source names no `event_id`, so every resend is applied again.
    MissingEventId {
        strict: Always, found_by: Settings, shown_by: [Check, Doctor, Serve],
        meaning: "a source names no `event_id`, so every resend is applied again",
        remedy: "set `map.event_id`, or write `\"none\"` if you mean that",
    }
    /// A forward has no `final`, so most 4xx answers are stored and never retried.
    ImplicitFinal {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "a forward has no `final`, so most 4xx answers are never retried",
        remedy: "write `final = []`, or list the statuses not to retry",
    }
    /// Events of several sources or tenants can reach one application under the same `Idempotency-Key`.
    SharedIdempotencyKey {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "several sources or tenants are forwarded to one host and port with the event id as key",
        remedy: "write [`idempotency_key = \"scoped\"`](effects.md#the-key); accept this if their ids never repeat",
    }
    /// A forward or an HTTP destination has no `header_encoding`, so ids outside of ASCII may arrive garbled.
    ImplicitHeaderEncoding {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "a forward or an `http` destination has no `header_encoding`, so ids outside of ASCII may arrive garbled",
        remedy: "write [`\"percent\"` or `\"utf8\"`](destinations.md#header-values)",
    }
    /// An optional column has no `missing`, so an event without the field erases its value.
    ImplicitMissing {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "a column has `optional = true` and no `missing`, so an event without the field erases its value",
        remedy: "write [`missing = \"keep\"` or `\"null\"`](columns.md#missing-fields)",
    }
    /// A source names no revision, and its preset has a newer one.
    OldRevision {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "a source names no `revision`, and its preset has a newer one",
        remedy: "[switch](../run/upgrade/0.1.1.md#switch-a-source-to-revision-2), or write `revision = 1`",
    }
    /// An effect that must not run twice has a type whose deliveries can be replayed.
    RepeatingType {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "an `sql` effect, a message or a forward matches a type whose [bodies \
            repeat](../../SECURITY.md#types-whose-bodies-repeat), so it may run twice",
        remedy: "narrow `when`; accept this if running twice does no harm",
    }
    /// A type in `when` has leading or trailing whitespace, or an invisible or typographic character.
    OddEventType {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "a type in `when` has leading or trailing whitespace, or an invisible or typographic character",
        remedy: "retype it",
    }
    /// Every user of the machine can change a file that holds a secret.
    WritableSecret {
        strict: Always, found_by: Settings, shown_by: [Check, Doctor, Serve],
        meaning: "every user of the machine can change a file that holds a secret, or the `env_file`",
        remedy: "`chmod o-w FILE`",
    }
    /// No source is configured.
    NoSource {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "no source is configured",
        remedy: "add a `[[source]]`",
    }
    /// An effect may take more than half of a lease.
    ShortLease {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "an effect may take more than half of a lease",
        remedy: "raise `worker.lease`",
    }
    /// A late event skips a transition, or a statement that adds to a column.
    LateEventSkipped {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "a late event skips a transition, or a statement that adds to a column",
        remedy: "write `order = \"none\"`, or accept this",
    }
    /// The order of arrival decides in which state an entity ends.
    TransitionRace {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "arrival order decides an entity's final state",
        remedy: "add a transition between the two states, or accept this",
    }
    /// A source's `concurrency` is higher than the number of workers.
    UnusedConcurrency {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "a source's `concurrency` is higher than the number of workers",
        remedy: "raise `worker.count`",
    }
    /// On SQLite, deliveries may wait for more than a second.
    LongApplyBudget {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "on SQLite, deliveries may wait for more than a second",
        remedy: "lower `worker.apply_budget`",
    }
    /// On MySQL, a statement compares a text column with a number parameter.
    NumberAgainstText {
        strict: FromEdition2, found_by: Tables, shown_by: [Check, Serve],
        meaning: "on MySQL, a statement compares a text column with an `integer` or `decimal` parameter, so `7` also finds `007`",
        remedy: "compare it with a `text` parameter; accept this if you mean to ignore leading zeros",
    }
    /// The parser does not know a statement's syntax, so what it writes is a guess.
    UnparsedStatement {
        strict: FromEdition2, found_by: Tables, shown_by: [Check, Serve],
        meaning: "Sekali cannot parse a statement, so it counts as writing every table that it names",
        remedy: "add `table` and `key`, or accept this",
    }
    /// An `sql` effect has no `order`, so it also runs for late events.
    ImplicitOrder {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "an `sql` effect has no `order`, so it also runs for late events",
        remedy: "[choose one](effects.md#sql)",
    }
    /// An `sql` effect has no `no_row`, so its update or delete is lost if the row does not exist yet.
    ImplicitNoRow {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "an `sql` effect has no `no_row`, so it is lost if its row does not exist yet",
        remedy: "[choose one](effects.md#sql)",
    }
    /// A waiting statement guards itself, and would wait although its row exists.
    GuardedWait {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "a waiting statement's condition reads a column that it sets, so it would wait although its row exists",
        remedy: "add `table` and `key`",
    }
    /// Two `sql` effects write overlapping columns, so skipping one of them loses values.
    OverlappingStatements {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "two `latest_wins` statements set some of the same columns, so skipping one loses the others",
        remedy: "use `kind = \"update\"`, or split the statements",
    }
    /// Two lists of one parent may have the same row, so one may delete what the other still has.
    OverlappingLists {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "two lists of one parent may have the same row, so one may delete what the other still has",
        remedy: "put a different literal in each key. If no row is ever in both, accept this, and rebuild the table whenever you \
            add, remove or edit either effect",
    }
    /// Two effects write one column through different keys, so they cannot be ordered.
    DifferentKeys {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "two effects write one column through different keys, so they cannot be ordered",
        remedy: "give both the same key; accept this if they never meet in one row",
    }
    /// A transition waits for the row that an upsert of the same event would create.
    OwnRowAwaited {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "a transition waits for the row that an upsert of the same event would create",
        remedy: "create the row with an event that takes no transition, or write `kind = \"update\"`",
    }
    /// The rows of a list are not deleted with their parent, or its `parent` may name several rows.
    UnknownParent {
        strict: FromEdition2, found_by: Catalog, shown_by: [Check, Doctor],
        meaning: "the rows of a list would stay when their parent is deleted, or be deleted by another tenant's list",
        remedy: "give `parent` a lookup or a foreign key, and delete by that key; move a tenant from `key` to `parent`",
    }
    /// A path can never have a value.
    UnreadablePath {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "a path can never have a value",
        remedy: "correct or remove it",
    }
    /// The role may not use the tables that this release adds.
    MissingGrant {
        strict: FromEdition2, found_by: Catalog, shown_by: [Check, Doctor],
        meaning: "the role may not use a table that this release adds; the message says what is missing without it",
        remedy: "run [the grants](../run/database-roles.md) again",
    }
    /// A parent has rows that none of its lists knows, so they are never deleted.
    UnknownRows {
        strict: OnlyAll, found_by: ListRows, shown_by: [Doctor],
        meaning: "a parent has [rows that no list knows](effects.md#rows-that-no-list-knows), such as those from before Sekali",
        remedy: "write `delete_unknown = true`; accept this if they are your application's own",
    }
    /// The order of a table's rows is stored under names that the configuration no longer has.
    OrderLost {
        strict: OnlyAll, found_by: StoredOrder, shown_by: [Check, Reload],
        meaning: "a table, key or column was [renamed](../run/change.md#renames), and its order is stored under the former name. \
            It also appears if an `sql` effect ran before it had `table`, `key` and `order = \"latest_wins\"`",
        remedy: "reload, then run `sekali rebuild TABLE --order-only`",
    }
    /// The provider cut a list short, so rows that left it were not deleted.
    ListCutShort {
        strict: FromEdition2, found_by: RecentEvents, shown_by: [Doctor],
        meaning: "the provider sent only a part of a list, so no row was deleted",
        remedy: "read the list from the provider's API, or accept this",
    }
    /// A source sends events to handlers under a revision whose entities will change.
    HandlersOnOldRevision {
        strict: FromEdition2, found_by: Settings, shown_by: [Check],
        meaning: "a source sends events to [handlers](../use/handler.md) under an old revision, whose entities differ from the \
            newest one's",
        remedy: "write `edition = 2` before the first event. A later switch loses the order of the entities that it renames",
    }
    /// A private value is part of an id, and ids are not hidden.
    PrivateInId {
        strict: FromEdition2, found_by: Effects, shown_by: [Check],
        meaning: "an id is made of a field in `admin.private`, and ids are not hidden",
        remedy: "map another id, or accept this",
    }
    /// A setting waits until no node of an earlier version runs, or a change of the tables was postponed.
    UnfinishedUpgrade {
        strict: FromEdition2, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "`store.compression` has no effect, because nodes from before an [upgrade](../run/upgrade/0.1.2.md) may still run. Or a long vacuum has kept a start from raising the \
            [`fillfactor`](databases.md#versions-and-settings)",
        remedy: "once no such node runs, run `sekali migrate --finish` and restart. After the vacuum, run `sekali migrate`",
    }
    /// A table on the search path has the name of one of Sekali's tables in `store.schema`.
    HiddenTable {
        strict: OnlyAll, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "with `store.schema`, a table on the role's search path has the name of one of Sekali's, such as \
            `public.webhook_deliveries`. In your effects and their triggers, that name means Sekali's table, and `create table` \
            creates in Sekali's schema",
        remedy: "write `public.webhook_deliveries` there, then accept the code",
    }
    /// The role may not write a column that a later release than its grants added.
    MissingColumnGrant {
        strict: OnlyAll, found_by: Catalog, shown_by: [Check, Doctor],
        meaning: "the role may not update `status_detail` and `status_detail_at`, so events get no [detail \
            code](codes.md#details)",
        remedy: "run [the grants](../run/database-roles.md) again",
    }
    /// A configuration without `store.schema` uses one set of Sekali's tables, and that key has placed another.
    SecondSet {
        strict: OnlyAll, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "the database has Sekali's tables twice, for example in `sekali` and in `public`, and the file has no \
            `store.schema`. Version 0.1.2 creates the second set if you start it after moving the first",
        remedy: "set `store.schema` to the schema that you mean",
    }
    /// The role may not record what the handlers of applications do.
    UnwatchedHandlers {
        strict: OnlyAll, found_by: Catalog, shown_by: [Check, Doctor],
        meaning: "the role may not use `webhook_applications`, so `status` does not notice [a missing \
            handler](monitoring.md#handlers)",
        remedy: "run [the grants](../run/database-roles.md) again",
    }
    /// The role may not record the event types and mapped fields of sources.
    UnwatchedSources {
        strict: OnlyAll, found_by: Catalog, shown_by: [Check, Doctor],
        meaning: "the role may not use `webhook_fields`, so `status` does not notice [a missing or changed \
            field](monitoring.md#missing-fields), and counts only the newest 5,000 events",
        remedy: "run [the grants](../run/database-roles.md) again",
    }
    /// A transition keeps one state for an order that can have several payment attempts.
    TransitionIgnoresAttempts {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a transition keeps one state for an order that can have several payment attempts, so the failure or refund of \
            one changes an order that another has paid",
        remedy: "use [`states`, and a handler](../use/payments.md) for the stock; accept this if an order never has a second \
            attempt",
    }
    /// Events that have states go to an application's handlers without `follow_states`.
    HandlersIgnoreStates {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a message or a forward sends events that have states to an application, so a `latest` handler can end at a \
            failed attempt of a paid order, or at an earlier state",
        remedy: "write [`follow_states = true`](handlers.md#states-and-payment-attempts), or `false` if no `latest` handler keeps \
            such a state. A forward cannot follow states: accept this if it has no such handler",
    }
    /// A source makes events of what its provider's API says, and does not say from when.
    NoStart {
        strict: OnlyAll, found_by: Providers, shown_by: [Check],
        meaning: "a source [makes events of what the API says](import.md), and cannot tell old payments from new ones",
        remedy: "set `reconcile.start` to when Sekali took over",
    }
    /// A statement would run for a fetched payment, and again for each of its refunds.
    RepeatedByRefund {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a statement runs for a [fetched payment](import.md#bare-notices), and again for each of its refunds",
        remedy: "name only the paid type in `when`",
    }
    /// The database role may not use the tables that an import needs.
    CannotImport {
        strict: OnlyAll, found_by: Providers, shown_by: [Check],
        meaning: "the role may not use `webhook_import_marks` and `webhook_unhandled`",
        remedy: "run [the grants](../run/database-roles.md)",
    }
    /// A statement is ordered within one entity, but finds its row by something else.
    OrderedByEntity {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a `latest_wins` statement without `table` and `key` finds its row by something other than the entity's id, such \
            as a subscription's customer. A late event of another entity then overwrites a newer one. It is not noticed if a \
            subquery or join leads from the entity's id to that row, or if an insert stores that id and does not name its columns \
            and its key",
        remedy: "add [`table` and `key`](effects.md#sql); accept this if only one entity ever writes the row",
    }
    /// A late event skips a merge that adds to a column.
    LateMergeSkipped {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a late event skips a `merge` that adds to a column",
        remedy: "write `order = \"none\"`",
    }
    /// The elements of a list violate a unique index if they swap their values.
    ListElementsCollide {
        strict: OnlyAll, found_by: Tables, shown_by: [Check, Serve],
        meaning: "the table of a [list](effects.md#lists) has a unique index besides its key, such as `(product_id, position)`, \
            so an event in which two elements swap their values is never applied",
        remedy: "on PostgreSQL, run the statements in the warning, which defer the constraint; on other databases, make the index \
            not unique; accept this if a value never moves to another element",
    }
    /// The provider is known to cut a list short, and the effect has no `incomplete_if`.
    IncompleteList {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "the provider sends only a part of a long list, as Shopify does beyond 100 variants, so rows of elements that \
            still exist are deleted",
        remedy: "write the [`incomplete_if`](effects.md#lists) in the warning, and run `sekali rebuild TABLE`",
    }
    /// A column seems to hold a payment's state, in a form that its guard does not know.
    UnguardedState {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "an effect has `states.paid`, but [its guard](effects.md#values-that-sekali-did-not-write) cannot read the \
            state's column: none is recognised, a filter translates the states into unknown values, or the column cannot show a \
            refund",
        remedy: "do as the warning says; accept this if only Sekali writes that column",
    }
    /// An update sets the column that names the parent of a list's rows.
    MovedByUpdate {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "an `update` or a statement sets the parent's column of a [list](effects.md#lists). Lists compare only upserts, \
            so one can delete a row that has moved",
        remedy: "move rows with an `upsert`, or leave that column out",
    }
    /// The file still has a mark by which `init` asks for a guess to be confirmed.
    Guess {
        strict: Always, found_by: Settings, shown_by: [Check, Serve],
        meaning: "the file has [a mark of `init`](columns.md#questions). It cannot be accepted",
        remedy: "check the setting, and delete the mark",
    }
    /// A type in `when` is not in the provider's complete list.
    UnknownType {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a pattern in `when` matches none of the provider's types",
        remedy: "take the suggested one; accept this if the provider has added the type since",
    }
    /// A path names a field that the provider's object does not have.
    UnknownPath {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a path, an `each` or a plain jq path names a field that the object has in no API version",
        remedy: "take the suggested one; accept this if the provider has added the field since",
    }
    /// A state seems to be a misspelling of one of the provider's.
    UnknownState {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a state in `states`, or one that a filter compares with, differs from the provider's by a typo or by its letter \
            case",
        remedy: "take the suggested one",
    }
    /// An upsert takes several kinds of object into one table.
    MixedObjects {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "an upsert takes several kinds of object into one table, as `customer.*` takes subscriptions",
        remedy: "list the object's own types",
    }
    /// The rows of an object have the id of an event as their key.
    EventIdAsKey {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "a table that is named after an object has the event's id as its key",
        remedy: "use the object's id; accept this if the table is a log",
    }
    /// An amount in minor units goes into a column with decimals unconverted, or one in whole units is converted.
    WrongUnits {
        strict: OnlyAll, found_by: Tables, shown_by: [Check, Serve],
        meaning: "an amount in minor units goes into a column with decimals, or one in whole units is divided",
        remedy: "add or remove [`minor_units`](effects.md#values); accept this if the column holds cents",
    }
    /// An effect writes the status of a payment without `states`, or with too few in `states.paid`.
    MissingStates {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "an effect writes a payment's status without `states`, or its `states.paid` lacks one of the provider's paid \
            states",
        remedy: "copy [`states`](effects.md#states) from `sekali init`",
    }
    /// A statement adds to a column for several types that report one payment.
    CountedTwice {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "statements add to one column for two types that report one payment",
        remedy: "keep one type, or first insert the payment's id into a ledger",
    }
    /// A source has several secrets and takes its tenant from the URL, so any tenant can sign for another.
    TenantFromUrl {
        strict: OnlyAll, found_by: Settings, shown_by: [Check],
        meaning: "a source has several secrets and takes its tenant from the URL, so any tenant can sign for another",
        remedy: "use [`secrets_query`](sources.md#a-secret-for-each-tenant); accept this if one sender holds all secrets, as during a rotation",
    }
    /// A type of an effect or a handler does not fit the thin events of its source.
    ThinType {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "with `fetch`, no [thin event](import.md#thin-events) has a type as it is spelled, or its object cannot be \
            fetched",
        remedy: "do as the warning says",
    }
    /// A second paid state replaces what the application has written after the first.
    OwnStateOverwritten {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "an effect on orders has several paid states, and neither `states.keep` nor `states.keep_after_payment`, so a \
            settlement turns `shipped` back into paid",
        remedy: "write [`states.keep_after_payment`](effects.md#values-that-sekali-did-not-write)",
    }
    /// The events of all subscriptions of a customer write one row.
    SeveralSubscriptions {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "an effect writes a subscription into a row that it does not find by that subscription's id, such as the user's",
        remedy: "keep [a row for each subscription](columns.md#a-subscription-on-the-users-row); accept this if no customer \
            can subscribe twice",
    }
    /// An effect of a source with `secrets_query` could reach another tenant's data.
    UncheckedTenant {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "with `secrets_query`, a key, lookup or statement does not use `event:scope`, or a message or forward reaches an \
            application, so [one tenant could change another's data](sources.md#each-tenants-data)",
        remedy: "use the tenant there. It can be accepted only for single effects, as `unchecked_tenant:EFFECT`",
    }
}

impl fmt::Display for WarningCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
