//! The declaration of every warning.
//! `sekali explain` prints it, and `docs/reference/warnings.md` is generated from it.
//!
//! A terminal shows only the text of a link, so each `meaning` and `remedy` must be enough without
//! its links. They may have paragraphs, lists and fenced code, but no tables. Links are relative to
//! `docs/reference`.
//!
//! A code never changes its meaning.
//! A new one goes at the end, with `strict: OnlyAll` unless it is about a new key.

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
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "snake_case")]
        #[non_exhaustive]
        pub enum WarningCode {
            $($(#[$doc])* $code,)*
        }

        impl WarningCode {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// Returns its declaration.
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
        meaning: "The database connection is less secure than its URL suggests. Either the URL has \
            `channel_binding`, which has no effect, or TLS failed and Sekali connected without \
            encryption.",
        remedy: "Write `sslmode=verify-full` in the database URL, which encrypts the connection \
            and checks the server's [certificate](databases.md#tls). For a private certificate \
            authority, add `sslrootcert=FILE`.\n\n\
            With `sslmode=require`, Sekali encrypts the connection but checks no certificate. With \
            the default, `prefer`, it may connect without encryption.",
    }
    /// The server cannot repair a page that a crash left half written.
    TornPages {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "The MySQL server runs with `innodb_doublewrite = DETECT_ONLY`. It cannot repair \
            a database page that a crash left half written.",
        remedy: "Set `innodb_doublewrite` to `ON` on the server.",
    }
    /// The server's binary log refuses writes at READ COMMITTED.
    BinlogFormat {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "The database server runs with `binlog_format = STATEMENT`. With that format, it \
            refuses Sekali's writes.",
        remedy: "Set `binlog_format` to `ROW` or `MIXED` on the server.",
    }
    /// The URL leads to a transaction pooler, and the configuration does not say so.
    UndeclaredPooler {
        strict: Always, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "`store.url` points to a connection pooler in transaction mode, but the config \
            file does not say so.",
        remedy: "Set `store.pooler = \"transaction\"`. Also set `store.direct_url` to a URL of the \
            same database that bypasses the [pooler](databases.md#poolers), which Sekali uses only \
            for migrations.",
    }
    /// The key of an upsert has no unique index that it can use.
    NoUniqueKey {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "An upsert needs a unique index on its key columns, and the table has no such \
            index that it can use. On SQLite, that is an error and not a warning. Sekali does not \
            check the indexes that your own SQL statements need.",
        remedy: "Run the `create unique index` statement that the warning prints.",
    }
    /// An upsert does not fill a `not null` column without a default.
    UnfilledColumn {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "The table has a `not null` column without a default, and the upsert gives it no \
            value. So the upsert cannot insert rows, and an event waits until its row exists.",
        remedy: "Add the `insert_only` column that the warning suggests, or run the statement that \
            it prints. Accept the warning if your own code, another effect or a trigger creates \
            the rows.",
    }
    /// A mapped value can never fit the type of its column.
    TypeMismatch {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "An effect writes a value that can never be converted to [the column's \
            type](columns.md#types), or writes to a generated column. Sekali checks this for \
            literals, `event:` fields and fields that the preset knows. It does not check your own \
            SQL statements.",
        remedy: "Map another field to the column, or change the column's type.",
    }
    /// A mapped column got NULL from every recent event.
    AlwaysNull {
        strict: Always, found_by: RecentEvents, shown_by: [Doctor],
        meaning: "A mapped column never gets a value, so its path is probably wrong, such as \
            `/emial` for `/email`. The upsert handled at least 100 of the source's last 1,000 \
            events, and none of them had a value for that column.",
        remedy: "Correct the path, and run `sekali rebuild TABLE --columns NAME`. Accept the \
            warning if the provider rarely sends the field.",
    }
    /// Row-level security may hide rows from Sekali's role.
    RowSecurity {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "The table has row-level security, which may hide rows from Sekali's database \
            role.",
        remedy: "Run the `create policy` statement that the warning prints. Accept the warning if \
            your policies are meant to apply to Sekali.",
    }
    /// A key's collation treats different ids as equal.
    LooseKey {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "The collation of a key column treats some different ids as equal, such as `abc` \
            and `ABC`. Their events would write the same row.",
        remedy: "Give the column the collation that the warning names. Accept the warning if two \
            ids never differ only in letter case.",
    }
    /// The database would refuse the largest body that a source accepts.
    PacketTooSmall {
        strict: Always, found_by: PacketSize, shown_by: [Check],
        meaning: "A source accepts request bodies that are too large for the database server's \
            `max_allowed_packet`, so Sekali could not store them.",
        remedy: "Raise `max_allowed_packet` on the database server, or lower `server.max_body`.",
    }
    /// A source names no `event_id`, so every resend is applied again.
    MissingEventId {
        strict: Always, found_by: Settings, shown_by: [Check, Doctor, Serve],
        meaning: "A source has no `map.event_id`, so Sekali cannot detect duplicates. If the \
            sender sends an event twice, it is applied twice.",
        remedy: "Set `map.event_id` to the path of the event's id. If the sender has no ids, set \
            it to `\"none\"`.",
    }
    /// Events of several sources or tenants can reach one application under the same
    /// `Idempotency-Key`.
    SharedIdempotencyKey {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "Events of several sources or tenants are forwarded to the same host and port, \
            with only the event id as `Idempotency-Key`. If two senders use the same id, your \
            application may drop an event as a duplicate.",
        remedy: "Write [`idempotency_key = \"scoped\"`](effects.md#the-key) in the forward, which \
            makes the key unique across sources and tenants. Accept the warning if the senders \
            never use the same id.",
    }
    /// An optional column has no `missing`, so an event without the field erases its value.
    ImplicitMissing {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "A column has `optional = true` and does not set `missing`. An event that lacks \
            the field sets the column to NULL.",
        remedy: "Replace `optional = true` with [`missing = \"keep\"`](columns.md#missing-fields), \
            which leaves the column unchanged. Write `missing = \"null\"` if the provider leaves a \
            field out to say that its value was deleted.",
    }
    /// An effect that must not run twice has a type whose deliveries can be replayed.
    RepeatingType {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "An `sql` effect, a message or a forward may run twice for one event. It handles \
            an event type for which different events can have [identical \
            bodies](../../SECURITY.md#types-whose-bodies-repeat), so Sekali cannot always \
            recognise a duplicate.",
        remedy: "Remove that event type from `when`. Accept the warning if running twice does no \
            harm.",
    }
    /// A type in `when` has leading or trailing whitespace, or an invisible or typographic
    /// character.
    OddEventType {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "An event type in `when` has leading or trailing whitespace, or an invisible or \
            typographic character. It probably matches no event.",
        remedy: "Delete the event type, and type it again by hand.",
    }
    /// Every user of the machine can change a file that holds a secret.
    WritableSecret {
        strict: Always, found_by: Settings, shown_by: [Check, Doctor, Serve],
        meaning: "Every user of the machine can modify a file that contains a secret, or the \
            `env_file`.",
        remedy: "Run `chmod o-w FILE`.",
    }
    /// No source is configured.
    NoSource {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "The config file has no source, so every webhook gets 404.",
        remedy: "Add a `[[source]]` table.",
    }
    /// An effect may take more than half of a lease.
    ShortLease {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "An effect's time limit is more than half of `worker.lease`. A worker could lose \
            its claim on an event while it is still applying that event.",
        remedy: "Raise `worker.lease` to the value that the warning names.",
    }
    /// A late event skips a transition, or a statement that adds to a column.
    LateEventSkipped {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "A transition, or a statement that adds to a column, has `order = \
            \"latest_wins\"`. Sekali skips it for an event that arrives after a newer one, so that \
            state change or amount is lost.",
        remedy: "Write `order = \"none\"`. Accept the warning if late events should be skipped.",
    }
    /// The order of arrival decides in which state an entity ends.
    TransitionRace {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "A state machine allows two states after the same state, and the final state \
            depends on which of the two events arrives first. An example is `PENDING = [\"PAID\", \
            \"EXPIRED\"]`.",
        remedy: "Add a transition from one of the two states to the one that should win. Accept \
            the warning if either result is fine.",
    }
    /// A source's `concurrency` is higher than the number of workers.
    UnusedConcurrency {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "A source's `worker.concurrency` is higher than the number of workers in a \
            process, so it limits nothing.",
        remedy: "Raise `worker.count`, or lower the source's `worker.concurrency`.",
    }
    /// On SQLite, deliveries may wait for more than a second.
    LongApplyBudget {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "`worker.apply_budget` is more than a second. SQLite has only one writer at a \
            time, so an incoming webhook may wait that long for its response.",
        remedy: "Lower `worker.apply_budget`.",
    }
    /// On MySQL, a statement compares a text column with a number parameter.
    NumberAgainstText {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "On MySQL, a statement compares a text column with an `integer` or `decimal` \
            parameter. MySQL compares both as numbers, so `7` also matches `007`.",
        remedy: "Give the parameter `type = \"text\"`. Accept the warning if you want to ignore \
            leading zeros.",
    }
    /// The parser does not know a statement's syntax, so what it writes is a guess.
    UnparsedStatement {
        strict: Always, found_by: Tables, shown_by: [Check, Serve],
        meaning: "Sekali cannot parse one of your SQL statements, so it does not know what the \
            statement writes. When it orders events, it assumes that the statement writes every \
            table that it names.",
        remedy: "Add `table` and `key` to the effect, or accept the warning.",
    }
    /// A waiting statement guards itself, and would wait although its row exists.
    GuardedWait {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "An `sql` effect has `no_row = \"wait\"`, and its first statement tests a column \
            that it also sets, as in `set status = 'paid' where status <> 'paid'`. A repeated \
            event changes no row, so it would wait although the row exists.",
        remedy: "Add `table` and `key` to the effect. It then waits only if the row is missing.",
    }
    /// Two `sql` effects write overlapping columns, so skipping one of them loses values.
    OverlappingStatements {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "Two `sql` effects with `order = \"latest_wins\"` set some of the same columns. \
            If Sekali skips one of them for a late event, the columns that only that effect sets \
            are not written either.",
        remedy: "Use `kind = \"update\"`, which decides for each column separately, or split the \
            statements.",
    }
    /// Two lists of one parent may have the same row, so one may delete what the other still has.
    OverlappingLists {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "Two effects with `each` write rows for the same parent into the same table, and \
            an element may be in both lists. If it leaves one list, its row may be deleted \
            although the other list still has it.",
        remedy: "Add a column with a different literal to each effect's `key`. If no element is \
            ever in both lists, accept the warning, and rebuild the table whenever you add, remove \
            or edit either effect.",
    }
    /// Two effects write one column through different keys, so they cannot be ordered.
    DifferentKeys {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "Two effects write the same column, but find the row by different keys, such as \
            `id` and `email`. Sekali cannot tell that they mean the same row, so a late event can \
            overwrite a newer value.",
        remedy: "Give both effects the same `key`. Accept the warning if they never write the same \
            row.",
    }
    /// A transition waits for the row that an upsert of the same event would create.
    OwnRowAwaited {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "An event runs both a transition and the upsert that would create the \
            transition's row. Sekali checks transitions first, so the event waits for a row that \
            is never created.",
        remedy: "Create the row with an event type that runs no transition. If your application \
            creates the row, change the upsert to `kind = \"update\"`.",
    }
    /// The rows of a list are not deleted with their parent, or its `parent` may name several rows.
    UnknownParent {
        strict: Always, found_by: Catalog, shown_by: [Check, Doctor],
        meaning: "Sekali cannot reliably link the rows of an effect with `each` to their parent. \
            The rows would remain after the parent is deleted, or one tenant's list could delete \
            another tenant's rows.",
        remedy: "Give `parent` a lookup or a foreign key, and let the parent's `delete` effect use \
            that same key. If `key` has a tenant column, move that column to `parent`.",
    }
    /// A parent has rows that none of its lists knows, so they are never deleted.
    UnknownRows {
        strict: OnlyAll, found_by: ListRows, shown_by: [Doctor],
        meaning: "The table of an effect with `each` has [rows that were never in any event's \
            list](effects.md#rows-that-no-list-knows), such as rows from before you used Sekali. \
            Sekali does not delete such rows.",
        remedy: "Write `delete_unknown = true` in the effect to delete them. Accept the warning if \
            your application created them on purpose.",
    }
    /// The order of a table's rows is stored under names that the configuration no longer has.
    OrderLost {
        strict: OnlyAll, found_by: StoredOrder, shown_by: [Check, Reload],
        meaning: "Sekali has lost track of which event last wrote each row, so a late event can \
            overwrite newer values. This happens after you [rename](../run/change.md#renames) a \
            table, key or column. It also happens if an `sql` effect ran before you gave it \
            `table`, `key` and `order = \"latest_wins\"`.",
        remedy: "Reload the configuration, and then run `sekali rebuild TABLE --order-only`.",
    }
    /// The provider cut a list short, so rows that left it were not deleted.
    ListCutShort {
        strict: Always, found_by: RecentEvents, shown_by: [Doctor],
        meaning: "In some recent events, the provider sent only a part of a list. Sekali deleted \
            no rows for those events, so the table may have rows that have left the list, and may \
            lack others.",
        remedy: "Read the whole list from the provider's API, or accept the warning.",
    }
    /// A source sends events to handlers under a revision whose entities will change.
    HandlersOnOldRevision {
        strict: Always, found_by: Settings, shown_by: [Check],
        meaning: "A source sends events to [handlers](../use/handler.md), and uses an old revision \
            of its preset. The newest revision has different entity ids. If you switch later, \
            Sekali forgets the order of events for the entities whose ids change.",
        remedy: "Write `revision = 4` before the source receives its first event. If it is in use, \
            read how to [switch](../run/change.md#switch-a-source-to-a-newer-revision).",
    }
    /// A private value is part of an id, and ids are not hidden.
    PrivateInId {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "A field that is listed in `admin.private` is also used in an id. Sekali does not \
            hide ids, so the value is visible in the console, the API and the logs.",
        remedy: "Use another field for the id, or accept the warning.",
    }
    /// A table on the search path has the name of one of Sekali's tables in `store.schema`.
    HiddenTable {
        strict: OnlyAll, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "You have set `store.schema`, and another schema on the role's search path has a \
            table with the same name as one of Sekali's, such as `public.webhook_deliveries`. In \
            your effects and their triggers, that name then refers to Sekali's table, and `create \
            table` creates tables in Sekali's schema.",
        remedy: "In your effects and triggers, write the name with its schema, as in \
            `public.webhook_deliveries`. Then accept the warning.",
    }
    /// A configuration without `store.schema` uses one set of Sekali's tables, and that key has
    /// placed another.
    SecondSet {
        strict: OnlyAll, found_by: Connection, shown_by: [Check, Doctor, Serve],
        meaning: "Sekali's tables exist in two schemas of the database, for example `sekali` and \
            `public`, and the config file does not set `store.schema`. This happens after `sekali \
            migrate --second-set`.",
        remedy: "Set `store.schema` to the schema whose tables you want to use.",
    }
    /// A transition keeps one state for an order that can have several payment attempts.
    TransitionIgnoresAttempts {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A transition stores one state per order, but at this provider an order can have \
            several payment attempts. If one attempt fails or is refunded, the order's state \
            changes although another attempt has paid for it.",
        remedy: "Write the order's state with an `update` effect that has \
            [`states`](../use/payments.md), and set `states.attempt` to the path of the attempt's \
            id. Use a handler for actions such as reducing stock. Accept the warning if an order \
            never has a second attempt.",
    }
    /// Events that have states go to an application's handlers without `follow_states`.
    HandlersIgnoreStates {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A message or a forward sends events with states, such as payments, to your \
            handlers without ordering them by state. The last event that a `latest` handler sees \
            can then be a failed attempt of an order that is paid, or an earlier state.",
        remedy: "Write [`follow_states = true`](handlers.md#states-and-payment-attempts) in the \
            message effect, or `false` if no `latest` handler stores such a state. A forward does \
            not support this key, so accept the warning if the forward calls no such handler.",
    }
    /// A source makes events of what its provider's API says, and does not say from when.
    NoStart {
        strict: OnlyAll, found_by: Providers, shown_by: [Check],
        meaning: "A source [creates events from the provider's API](import.md), and does not set \
            `reconcile.start`. Sekali cannot tell new payments from those that your previous \
            system has already handled.",
        remedy: "Set `reconcile.start` to the time when Sekali took over from your previous \
            system.",
    }
    /// A statement would run for a fetched payment, and again for each of its refunds.
    RepeatedByRefund {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An `sql` effect runs when a [fetched payment](import.md#bare-notices) is paid, \
            and again for each refund of that payment. It could count the payment more than once.",
        remedy: "In `when`, list only the event type for a successful payment, such as \
            `payment.paid`.",
    }
    /// A statement is ordered within one entity, but finds its row by something else.
    OrderedByEntity {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An `sql` effect has `order = \"latest_wins\"` but no `table` and `key`, so \
            Sekali compares only events of the same entity. But its statement finds the row by \
            another value, such as a subscription's customer. A late event of one subscription can \
            then overwrite a newer event of another. The check misses a statement that reaches a \
            shared row through a subquery or a join, so add `table` and `key` to such an effect \
            yourself.",
        remedy: "Add [`table` and `key`](effects.md#sql) to the effect. Accept the warning if only \
            one entity ever writes each row.",
    }
    /// A late event skips a merge that adds to a column.
    LateMergeSkipped {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A `merge` statement adds to a column, and its effect has `order = \
            \"latest_wins\"`. Sekali skips it for an event that arrives after a newer one, so that \
            amount is lost.",
        remedy: "Write `order = \"none\"`.",
    }
    /// The elements of a list violate a unique index if they swap their values.
    ListElementsCollide {
        strict: OnlyAll, found_by: Tables, shown_by: [Check, Serve],
        meaning: "The table of an effect with [`each`](effects.md#lists) has a unique index \
            besides its key, such as `(product_id, position)`. If two elements of the list swap \
            their values, the write violates that index, and the event is never applied.",
        remedy: "On PostgreSQL, run the statements that the warning prints, which make the \
            constraint deferred. On other databases, replace the index with one that is not \
            unique. Accept the warning if a value never moves from one element to another.",
    }
    /// The provider is known to cut a list short, and the effect has no `incomplete_if`.
    IncompleteList {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "The provider sends only a part of a long list. For example, Shopify sends only a \
            product's first 100 variants. The effect would delete the rows of the other elements, \
            although they still exist.",
        remedy: "Add the [`incomplete_if`](effects.md#lists) line that the warning prints, and run \
            `sekali rebuild TABLE`.",
    }
    /// A column seems to hold a payment's state, in a form that its guard does not know.
    UnguardedState {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An effect has `states.paid`, but Sekali cannot tell from the row whether it is \
            already paid, so it cannot [protect a payment that your application \
            recorded](effects.md#values-that-sekali-did-not-write). Either Sekali does not \
            recognise which column has the state, or a filter translates the states into values \
            that it does not know, or the column cannot show a refund.",
        remedy: "Make the change that the warning describes. Accept the warning if only Sekali \
            writes that column.",
    }
    /// An update sets the column that names the parent of a list's rows.
    MovedByUpdate {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An `update` or `sql` effect sets the parent column of rows that an effect with \
            [`each`](effects.md#lists) maintains. Sekali notices that a row has moved to another \
            parent only if an upsert moves it, so the old parent's list can delete the moved row.",
        remedy: "Move rows with an `upsert`, or do not set that column.",
    }
    /// The file still has a mark by which `init` asks for a guess to be confirmed.
    Guess {
        strict: Always, found_by: Settings, shown_by: [Check, Serve],
        meaning: "The config file still has a `# sekali-guess:` comment, with which `sekali init` \
            [marks a setting that it had to guess](columns.md#questions). You cannot accept this \
            warning.",
        remedy: "Check the setting, correct it if necessary, and delete the comment.",
    }
    /// A type in `when` is not in the provider's complete list.
    UnknownType {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An entry in `when` matches none of the provider's event types. Sekali can be \
            sure of that only if the source's preset has a complete list of the types, and [each \
            provider's page](providers.md) says whether it has.",
        remedy: "Use the event type that the warning suggests. `sekali sources types SOURCE` lists \
            the types that have arrived. Accept the warning if the provider added the type after \
            your version of Sekali was released.",
    }
    /// A path names a field that the provider's object does not have.
    UnknownPath {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A path, an `each` or a simple path in a jq filter names a field that the \
            provider's object does not have in any API version. An example is `/data/object/emial` \
            at Stripe. Sekali can be sure of that only if the preset has a complete list of the \
            provider's fields. Otherwise it warns only about a path that looks like a typo of a \
            known one.",
        remedy: "Use the path that the warning suggests. Accept the warning if the provider added \
            the field after your version of Sekali was released. To find mistakes that this check \
            misses, run `sekali test`, which lists the paths that it never found in your events.",
    }
    /// A state seems to be a misspelling of one of the provider's.
    UnknownState {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A state in `states`, or in a comparison in a jq filter, looks like a misspelling \
            of one of the provider's states, or differs from it in letter case.",
        remedy: "Use the spelling that the warning suggests.",
    }
    /// An upsert takes several kinds of object into one table.
    MixedObjects {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An upsert writes several kinds of object into one table, because its `when` \
            matches too much. For example, Stripe's `customer.*` also matches \
            `customer.subscription.created`.",
        remedy: "In `when`, list only the event types of the object that belongs in the table.",
    }
    /// The rows of an object have the id of an event as their key.
    EventIdAsKey {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A table is named after an object, such as `customers`, but the effect uses the \
            event's id as the key. So each event adds another row for the same object.",
        remedy: "Use the object's id as the key. Accept the warning if the table is meant to be a \
            log of events.",
    }
    /// An amount in minor units goes into a column with decimals unconverted, or one in whole units
    /// is converted.
    WrongUnits {
        strict: OnlyAll, found_by: Tables, shown_by: [Check, Serve],
        meaning: "An amount would be stored in the wrong unit. Either an amount in minor units, \
            such as cents, is written unconverted to a column with decimals. Or `minor_units` \
            divides an amount that is already in whole units.",
        remedy: "In the first case, add [`minor_units`](effects.md#values) with the path of the \
            currency, as in `{ from = \"/amount\", minor_units = \"/currency\" }`. In the second \
            case, remove it. Accept the warning if the column is meant to contain cents.",
    }
    /// An effect writes the status of a payment without `states`, or with too few in `states.paid`.
    MissingStates {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An effect writes a payment's status without `states`, or its `states.paid` lacks \
            one of the provider's paid states. A failed or expired payment attempt can then \
            overwrite a successful payment.",
        remedy: "Copy the [`states`](effects.md#states) keys that `sekali init` writes for this \
            provider. `states.attempt` is the path of the attempt's id, and `states.paid` must \
            list every state which means that the money has arrived.",
    }
    /// A statement adds to a column for several types that report one payment.
    CountedTwice {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "Your SQL statements add to the same column for two event types, and the provider \
            sends both types for a single payment. Each payment is counted twice.",
        remedy: "Handle only one of the two types. Or first insert the payment's id into a ledger \
            table, and set `only_if_changed = true`.",
    }
    /// A source has several secrets and takes its tenant from the URL, so any tenant can sign for
    /// another.
    TenantFromUrl {
        strict: OnlyAll, found_by: Settings, shown_by: [Check],
        meaning: "A source has several secrets, and reads the tenant from the URL. Every secret is \
            valid for every URL, so one tenant can sign events for another.",
        remedy: "Replace `secrets` with [`secrets_query`](sources.md#a-secret-for-each-tenant), an \
            SQL query that returns a tenant and its secret in each row. Accept the warning if all \
            the secrets belong to one sender, as during a secret rotation.",
    }
    /// A type of an effect or a handler does not fit the thin events of its source.
    ThinType {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "A source has `fetch = true`, and an effect or a handler names an event type that \
            does not work with [thin events](import.md#thin-events). Either no event will have the \
            type as it is spelled, or Sekali cannot fetch that event's object.",
        remedy: "Make the change that the warning describes. It usually gives the right spelling \
            of the type.",
    }
    /// A second paid state replaces what the application has written after the first.
    OwnStateOverwritten {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An effect has several paid states, and sets neither `states.keep` nor \
            `states.keep_after_payment`. If your application writes `shipped` after the first paid \
            event, a second paid event, such as a settlement, overwrites that value.",
        remedy: "Write [`states.keep_after_payment = \
            true`](effects.md#values-that-sekali-did-not-write), or `false` if only Sekali writes \
            that column.",
    }
    /// The events of all subscriptions of a customer write one row.
    SeveralSubscriptions {
        strict: OnlyAll, found_by: Effects, shown_by: [Check],
        meaning: "An effect writes a subscription's data into a row that it does not find by the \
            subscription's id, such as the user's row. If a customer has two subscriptions, the \
            end of the old one can overwrite the new one.",
        remedy: "Keep a [mirror](../use/switch.md), which is a table with one row for each \
            subscription, and derive the plan from all of the customer's rows. For Stripe, `sekali \
            init --add --mirror subscription --api-key env:NAME` adds the table and its effect. \
            After `sekali migrate`, `sekali import SOURCE --yes` fills it. This query then finds \
            the price of the newest subscription that is in force, or no row if there is none:\n\n\
            ```sql\n\
            select price from stripe_subscriptions\n\
            where customer = :customer and status in ('active', 'trialing', 'past_due')\n\
            order by created desc limit 1\n\
            ```\n\n\
            Run it whenever your application needs the plan, and remove the effect that the \
            warning names. To store the plan in the user's row, run the query in a `latest` \
            handler for `customer.subscription.*` that has the customer's id as its `lock`. \
            Nothing else may then write the plan. With `--app FRAMEWORK` in place of `--mirror \
            subscription`, `sekali init` writes both the mirror and such a handler.\n\n\
            Accept the warning if a customer can never subscribe twice.",
    }
    /// An effect of a source with `secrets_query` could reach another tenant's data.
    UncheckedTenant {
        strict: Always, found_by: Effects, shown_by: [Check],
        meaning: "In a source with `secrets_query`, [one tenant could change another tenant's \
            data](sources.md#each-tenants-data). A tenant knows its own secret, so it can sign any \
            body, including one with another tenant's ids. Only the tenant itself is proven.\n\n\
            Either a key, lookup or statement does not use the tenant. Or a message or forward \
            calls your application, whose queries Sekali cannot check.",
        remedy: "Select every row by the tenant, which an effect reads as `event:scope`:\n\n\
            - Add it to the effect's key, as in `key = { shop_id = \"event:scope\", id = \
            \"/order_id\" }`. An effect with `each` needs it in `parent`.\n\
            - In an `sql` effect, set `parameters.shop = \"event:scope\"`, and write `where \
            shop_id = :shop and …`. An insert that can overwrite a row needs it in the conflict \
            key, as in `on conflict (shop_id, id)`.\n\
            - A lookup compares only one column, so replace it with an `sql` effect that compares \
            the tenant too.\n\
            - In a [handler](../use/tenants.md), put `event.tenant` into every query, and into the \
            keys of `lock` and `by`. An HTTP request has the tenant in the header \
            `X-Sekali-Scope`.\n\n\
            Also include the tenant in your unique indexes and foreign keys, and review subqueries \
            yourself.\n\n\
            Sekali cannot check your own code, a join or a MySQL upsert. Once you have reviewed \
            such an effect, accept the warning for it by name. The code alone accepts nothing.\n\n\
            ```toml\n\
            [check]\n\
            accept = [\"unchecked_tenant:message app\"]\n\
            ```",
    }
    /// An effect that must not run twice handles a type whose body may repeat within its tenant.
    RepeatingInTenant {
        strict: OnlyAll, found_by: Settings, shown_by: [Check],
        meaning: "An `sql` effect or a message handles Shopify's `app/uninstalled`. A shop that \
            uninstalls twice can send the same body twice, so Sekali also accepts a \
            [captured copy](../../SECURITY.md#types-whose-bodies-repeat) for that shop.",
        remedy: "Make the effect safe to run twice, and accept the warning.",
    }
    /// Event ids are kept for longer than `retention.keys`, because signatures are valid longer.
    KeysKeptLonger {
        strict: OnlyAll, found_by: Settings, shown_by: [Check, Serve],
        meaning: "A source accepts a signed request for longer than `retention.keys`, because of \
            its preset's tolerance or its `tolerance_future`. Sekali keeps that source's event ids \
            for the longer time, so that a captured request cannot be applied again.",
        remedy: "Raise `retention.keys` to the period that the warning names.",
    }
    /// A key in the file has no effect.
    IgnoredKey {
        strict: OnlyAll, found_by: Settings, shown_by: [Check, Serve],
        meaning: "A key that you wrote has no effect, such as `tolerance` for a sender that signs \
            no time, or no request can meet it. The warning gives the key's line, and the reason.",
        remedy: "If you rely on the key, change the setting that the reason names. Otherwise \
            remove the key.",
    }
    /// A user's own scheme or map trusts a body hash or a tenant that no signature covers.
    UnsignedValue {
        strict: OnlyAll, found_by: Settings, shown_by: [Check],
        meaning: "Your own `scheme` or `map.scope` reads a body hash or the tenant from a field \
            that the signature does not cover. Anyone who has seen one request can change that \
            field, and so send another body, or send the same body for another tenant. The same is \
            true for the rest of a request that `each` verifies and `batch` does not split.",
        remedy: "Use a field that the sender signs. If it signs none, use TLS and `allow_from`, \
            and accept the warning.",
    }
}

impl fmt::Display for WarningCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
