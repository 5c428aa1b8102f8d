//! Every code that explains a decision: one spelling in SQL, JSON, metrics, logs and answers.
//!
//! [`Outcome`] is the result of a delivery, [`Status`] is the state of an event, and [`Reason`]
//! explains either. [`Detail`] tells apart the cases that share a reason. A code never changes its
//! meaning and is never reused. Its sentence is shown to users and may be improved at any time.
//! So may its advice, which names the usual cause and what to do. `sekali explain` prints both, and
//! `docs/reference/codes.md` is generated from them.
//!
//! # Add a reason
//!
//! Users' queries depend on what a [`Reason`] covers. So a new case of one gets a detail code.
//!
//! 1. Add a variant to [`Detail`], with its code and its sentence.
//! 2. Set it as `detail` where the event's `StatusUpdate` is made, in the engine's
//!    `apply/decide/settlement.rs` or `apply/worker/fail.rs`. Commands, the API and the console
//!    then show it.
//! 3. Give it advice, which is one paragraph that also names the reason it comes with. Then run
//!    `SEKALI_WRITE_DOCS=1 cargo test --tests reference::`.
//!
//! Read a detail only through the engine's `store::details`, which hides one that explains an
//! earlier state.

/// Declares a closed set of codes, each with its spelling, its sentence and optional advice.
macro_rules! codes {
    ($(#[$meta:meta])* $name:ident {
        $($(#[$doc:meta])* $variant:ident = $code:literal, $sentence:literal $(, $advice:literal)?;)+
    }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum $name { $(#[doc = $sentence] $(#[$doc])* $variant,)+ }

        impl $name {
            /// All codes, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Returns the stable machine-readable code.
            pub fn code(self) -> &'static str {
                match self { $(Self::$variant => $code,)+ }
            }

            /// Returns the human-readable explanation.
            pub fn sentence(self) -> &'static str {
                match self { $(Self::$variant => $sentence,)+ }
            }

            /// Returns what a user can do about it, in Markdown. It is empty if none is declared.
            pub fn advice(self) -> &'static str {
                match self { $(Self::$variant => concat!($($advice)?),)+ }
            }

            /// Parses a code.
            pub fn from_code(code: &str) -> Option<Self> {
                match code { $($code => Some(Self::$variant),)+ _ => None }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.code())
            }
        }

        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({ "type": "string", "enum": [$($code),+] })
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.code())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let code = String::deserialize(deserializer)?;
                Self::from_code(&code)
                    .ok_or_else(|| serde::de::Error::custom(format!("unknown code: {code}")))
            }
        }
    };
}

codes! {
    /// The result of one delivery.
    Outcome {
        Accepted = "accepted",
            "The event is stored and will be applied.",
            "Nothing. The default status is 202, and Sekali sends it only after the event is on \
            disk. A late or unusable event gets this answer too, so use `sekali events show ID` to \
            see what became of it. A synchronous source answers this if the event has to wait, or \
            takes longer than `server.answer_within`.";
        Processed = "processed",
            "The event was applied.",
            "Nothing. A source with `mode = \"sync\"` answers this, by default with 200, once the \
            event's effects are committed. A resend gets the same status, headers and body.";
        Ignored = "ignored",
            "The event was processed and changed nothing.",
            "Usually nothing. A source with `mode = \"sync\"` answers 200 by default if the event \
            was late, or if no effect handles it. The answer's body names the event's state, such \
            as `ignored_out_of_order`, in place of this code.";
        GivenUp = "dead_letter",
            "The event could not be applied and is a dead letter; an operator can redrive it.",
            "A source with `mode = \"sync\"` answers this, by default with 200, if the event \
            cannot be applied. `sekali events show ID` prints the error. Correct its cause, and \
            run `sekali events redrive ID`. A resend also makes Sekali try again.";
        Duplicate = "duplicate",
            "The event was already received with the same content.",
            "Nothing. The default status is 200, and the event is not applied again. Sekali \
            remembers an event's id for `retention.keys`, which is 400 days by default.";
        InProgress = "in_progress",
            "The event is being processed; try again later.",
            "Nothing. A source with `mode = \"sync\"` answers this if another request is applying \
            the same event, and a later resend gets the final answer. The default status is 429, \
            and `answer.in_progress` can change it to 200 or 409.";
        Failed = "failed",
            "The event could not be applied now; try again later.",
            "A source with `mode = \"sync\"` answers this with 503 if an attempt fails. Sekali \
            retries the event, even if the sender does not resend it. If it keeps failing, `sekali \
            events show ID` prints the error.";
        InconsistentDuplicate = "rejected_inconsistent_duplicate",
            "This event id was already received with different content; the new content is stored \
            as evidence and not applied.",
            "The default status is 200, so the sender does not retry, and you should alert on this \
            outcome. `sekali events show ID` lists the new content as a numbered variant. If it is \
            a real change, apply it with `sekali events accept ID --variant NUMBER`. If the sender \
            changes a field on every resend, list that field in the source's `volatile`.";
        Replay = "rejected_replay",
            "The same signed content was already received under another event id; it is stored as \
            evidence and not applied.",
            "The default status is 200, and you should alert on this outcome, because someone may \
            have resent a captured request under a new id. If it is a real second event, apply it \
            with `sekali events accept ID --variant NUMBER`. It is stored as a variant of the \
            original event, which `sekali events show ID` lists. If the sender's events can have \
            identical bodies, set `replay_guard = false` in the source.";
        Signature = "rejected_signature",
            "The signature is missing or wrong.",
            "The default status is 401. Usually the source's secret is not the one that the \
            provider signs with. `sekali refusals list` shows the reason. If the source sets \
            `keep_rejected`, `sekali verify --rejected` explains the newest refusal.";
        Timestamp = "rejected_timestamp",
            "The signed timestamp is invalid or outside the allowed time window.",
            "The status is 400. Usually a clock is wrong, or the request was delayed for longer \
            than the source's `tolerance`, which is 5 minutes by default. `sekali refusals list` \
            shows the reason. A late resend of a stored event gets `duplicate` instead, unless the \
            source sets `strict_expiry`.";
        Malformed = "rejected_malformed",
            "The request does not contain a valid event.",
            "The default status is 400, or 415 for a compressed body. Usually the body is not \
            JSON, or a path in the source's `map` is wrong. If Sekali can read the event's id, it \
            keeps the event as a dead letter. Otherwise `sekali refusals list` shows the reason.";
        TooLarge = "rejected_too_large",
            "The body is larger than the limit.",
            "The status is 413, and the event is not stored. Raise `server.max_body`, and have the \
            sender resend the event. The default is 5 MiB, or 25 MiB for a `github` source. Keep \
            `server.max_in_flight` larger than the limit.";
        Timeout = "rejected_timeout",
            "The body did not arrive in time.",
            "The status is 408, and the event is not stored. If it happens often, check the \
            network and your reverse proxy, or raise `server.body_timeout`, which is 10 seconds by \
            default.";
        Throttled = "throttled",
            "Too many requests; try again later.",
            "The status is 429, with a `Retry-After` header, and the event is not stored. Either \
            the source's `rate_limit` was exceeded, or one address sent more wrong signatures than \
            `server.unverified_rate` allows. If real webhooks get this answer, raise `rate_limit` \
            or correct the secret.";
        Unavailable = "unavailable",
            "The event could not be stored now; try again later.",
            "The status is 503, with a `Retry-After` header. Usually the database is down, or \
            Sekali is overloaded or shutting down, and `sekali status` reports what is wrong. Most \
            providers retry. If yours does not, have it resend the webhook, or run `sekali \
            reconcile SOURCE --fill` if it keeps a log of events.";
    }
}

codes! {
    /// The state of an event or message.
    Status {
        Received = "received",
            "Stored, and waiting to be applied.",
            "Nothing. A worker usually applies the event within moments. If the event waits for \
            something, such as a row or an earlier version, its reason says so. If it has no \
            reason and stays in this state, run `sekali status`.";
        Processing = "processing",
            "A worker is processing it.",
            "Nothing. You rarely see this state, because Sekali usually does not record it for the \
            first attempt. If the worker crashes, another one takes over after `worker.lease`, \
            which is 30 seconds by default. A synchronous source has its own `lease`.";
        Processed = "processed",
            "At least one effect was applied.",
            "Nothing. A late event can have this state too, if it wrote columns that no newer \
            event had written. An event's state does not cover its handlers and messages, so use \
            `sekali events list --result failed,retrying` to find those that fail.";
        IgnoredOutOfOrder = "ignored_out_of_order",
            "Ignored because an event at least as new was already applied to the same entity.",
            "Nothing. Webhooks often arrive out of order, and this event had nothing left to \
            write. Its reason names the rule that decided, and `sekali entities show SOURCE ID` \
            lists the entity's events in order.";
        IgnoredTransition = "ignored_transition",
            "Ignored because the state machine does not allow this transition.",
            "Usually nothing, because the event is late or repeats a transition that was already \
            made. If it has the detail `earlier_state_missing` or `closed_by_other`, a payment or \
            refund may be missing from your row, and `sekali status` prints the repair.";
        IgnoredUnmatched = "ignored_unmatched",
            "No effect is configured for it.",
            "Nothing, if you do not need events of this type. Otherwise compare the effects' \
            `when` with the types that `sekali sources types SOURCE` lists. A test event at a live \
            source gets this state too, and so does a live event at a test source.";
        Failed = "failed",
            "The last attempt failed; it will be retried.",
            "Sekali retries with growing delays, up to `retry.max_attempts`, which is 12 for an \
            event and 20 for a message by default. `sekali events show ID` prints the error. After \
            you have corrected its cause, `sekali events redrive ID` retries at once.";
        DeadLetter = "dead_letter",
            "No longer retried; an operator can redrive it.",
            "Either all attempts have failed, or the error is permanent, such as a missing field \
            or a violated constraint. `sekali events show ID` prints the error. Correct its cause \
            and run `sekali events redrive ID`, or give up with `sekali events dismiss ID \
            --because REASON`. Sekali never prunes dead letters.";
        Discarded = "discarded",
            "An operator discarded it, so it will not be applied or sent.",
            "Nothing. An event has this state after `sekali events dismiss`, and its body is still \
            stored. A message has it after `sekali messages discard`, or if its event was erased. \
            `sekali events replay ID --force` can still apply a dismissed event, unless it was \
            unusable when it arrived. Sekali also discards an event that others have replaced, as \
            when the webhook of a reconciled event arrives. Those then apply the change, so do not \
            book it by hand.";
        Erased = "erased",
            "Its content was erased; its key and hashes remain.",
            "Nothing. An erasure cannot be undone, and a resend of the event is still a duplicate. \
            An event also gets this state on arrival if it happened before its entity was erased.";
    }
}

impl Status {
    /// Returns whether a worker may still have to process the event.
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Received | Self::Processing | Self::Failed)
    }

    /// Returns whether the last attempt failed and another follows.
    /// That includes an event that is held until its effect matches its table again.
    pub fn awaits_retry(self, reason: Option<Reason>) -> bool {
        self == Self::Failed || (self == Self::Received && reason == Some(Reason::EffectFailed))
    }

    /// Returns whether a worker has finished the event, even if it changed nothing.
    pub fn is_applied(self) -> bool {
        !self.is_pending() && !matches!(self, Self::DeadLetter | Self::Discarded)
    }
}

codes! {
    /// The permissions of a user of the console or the API.
    Role {
        Viewer = "viewer", "Sees ids, types, times, results, states and amounts, and cannot make changes.";
        Operator = "operator", "Sees everything but private values, and can retry events and messages.";
    }
}

codes! {
    /// The state of a replay.
    ReplayStatus {
        Running = "running", "Its events are being applied or delivered again.";
        Paused = "paused", "An operator paused it.";
        Cancelled = "cancelled", "An operator cancelled it; events already replayed are not undone.";
        Done = "done", "All matching events were replayed or skipped.";
    }
}

codes! {
    /// Why something was rejected, waits, was skipped or failed.
    Reason {
        // Verification.
        SignatureMissing = "signature_missing",
            "A header that the signature needs is missing.",
            "Scanners cause this, and you can ignore them. If the provider's own requests are \
            refused, check that signing is turned on at the provider, that the source has the \
            right `preset` or `scheme`, and that no proxy removes the header.";
        SignatureMalformed = "signature_malformed",
            "The signature header cannot be read.",
            "Usually the source has the wrong `preset`, or its `scheme` expects another encoding \
            or prefix. Set `keep_rejected = 5` in the source, and run `sekali verify --rejected` \
            after the next refusal.";
        SignatureWrong = "signature_wrong",
            "No active secret produces this signature.",
            "Usually Sekali and the provider have different secrets, or a proxy has changed the \
            body or the URL. If the source sets `keep_rejected`, `sekali verify --rejected` \
            explains the newest refusal. After you have corrected the secret, `sekali refusals \
            admit ID` stores the event of a kept request.";
        SignatureTooMany = "signature_too_many",
            "The signature header has too many entries.",
            "Nothing, unless the provider's own requests are refused. A real sender sends only a \
            few signatures, and Sekali usually reads at most 16. If you wrote the `scheme` \
            yourself, check its `separator`.";
        SignatureUntrustedKey = "signature_untrusted_key",
            "The source does not trust this key or the URL it comes from.",
            "The request names a key, an algorithm or a key URL that the source does not allow, so \
            it may be forged. If it is real, check the source's `preset` and `settings` against \
            `sekali providers NAME`.";
        KeyUnavailable = "key_unavailable",
            "The sender's key could not be fetched.",
            "The sender gets 503, and should retry. Check that Sekali can reach the provider over \
            HTTPS within `keys.timeout`, which is 5 seconds by default. If the source has \
            `secrets_query`, that query has failed or was too slow, and `sekali doctor` runs it \
            for you.";
        TimestampNotATime = "timestamp_not_a_time",
            "The timestamp is not an RFC 3339 time with an offset.",
            "The source expects a time such as `2027-01-31T10:00:00Z`. Check its `preset`. If your \
            own `scheme` reads a Unix time, set the `unit` of its `time` to `unix_seconds` or \
            `unix_millis`.";
        TimestampUnreadable = "timestamp_not_a_number",
            "The timestamp is not a plain decimal number.",
            "The source expects a Unix time that has only digits. Check its `preset`. If your own \
            `scheme` reads a date and time, set the `unit` of its `time` to `rfc3339`.";
        TimestampRepeated = "timestamp_repeated",
            "The timestamp header occurs more than once.",
            "Sekali cannot tell which of the timestamps was signed. If the request is real, check \
            whether the sender or a proxy adds the header twice.";
        TimestampUnit = "timestamp_unit",
            "The timestamp seems to use a different unit than the source expects.",
            "Usually the sender writes milliseconds and the source expects seconds, or the \
            reverse. Correct the sender, or set the `unit` of the `time` in your `scheme` to \
            `unix_seconds` or `unix_millis`.";
        TimestampTooOld = "timestamp_expired",
            "The timestamp is further in the past than the window allows.",
            "The window is the source's `tolerance`, which is 5 minutes by default. Synchronize \
            the server's clock with NTP. If the clock is right, the request was delayed or \
            replayed. Raise `tolerance` if the sender retries with its original timestamp.";
        TimestampInFuture = "timestamp_in_future",
            "The timestamp is further in the future than the window allows.",
            "The server's clock is behind, or the sender's clock is ahead, so synchronize them \
            with NTP. The window is the source's `tolerance_future`, which defaults to its \
            `tolerance` of 5 minutes.";
        TimestampOutOfRange = "timestamp_out_of_range",
            "The timestamp is out of range.",
            "The number is too large to be a time. If the request is real, check that the source's \
            `scheme` reads the timestamp from the right place.";
        // Receiving.
        ContentEncoding = "content_encoding",
            "Compressed bodies are not supported; send the body uncompressed.",
            "The request has a `Content-Encoding` such as `gzip`, and gets 415. Turn compression \
            off at the sender, or at the proxy that adds it.";
        BodyTooLarge = "body_too_large",
            "The body is larger than the configured limit.",
            "The request gets 413. Raise `server.max_body`, and have the sender resend the event. \
            The default is 5 MiB, or 25 MiB for a `github` source. Keep `server.max_in_flight` \
            larger than the limit.";
        BodyIncomplete = "body_incomplete",
            "The body ended before its announced length.",
            "The connection broke during the upload. Nothing was stored, and most senders retry. \
            If it happens often, check the timeouts and size limits of your reverse proxy.";
        BodyTooSlow = "body_too_slow",
            "The body did not arrive within the time limit.",
            "The request gets 408. If it happens often, check the network and your reverse proxy, \
            or raise `server.body_timeout`, which is 10 seconds by default.";
        AddressNotAllowed = "address_not_allowed",
            "Requests from this IP address are not allowed.",
            "The request gets the same status as one with a wrong signature. If it is real, add \
            the sender's address to the source's `allow_from`. Behind a reverse proxy, set \
            `server.trusted_proxies`, or Sekali sees only the proxy's address.";
        RateLimited = "rate_limited",
            "The rate limit was reached.",
            "If correctly signed requests get 429, raise the source's `rate_limit`. Requests with \
            a wrong signature are limited by `server.unverified_rate`, which allows 50 a second \
            from each address by default. That limit never blocks a valid signature.";
        ShuttingDown = "shutting_down",
            "The receiver is shutting down.",
            "Nothing, if the sender retries after a 503. To avoid it during a deployment, run a \
            second node, and let your load balancer check `/readyz`.";
        QueueFull = "queue_full",
            "Too many requests are waiting to be stored; try again later.",
            "Webhooks arrive faster than the database can store them, so the sender gets 503. A \
            short burst does no harm if the sender retries. If it continues, run `sekali status`, \
            and look for a slow disk or an overloaded database.";
        MemoryFull = "memory_full",
            "The memory limit for request bodies was reached; try again later.",
            "Too many large requests are in progress at once, so the sender gets 503. If it \
            continues, raise `server.max_in_flight`, which is 64 MiB by default.";
        BeingProcessed = "being_processed",
            "Another request with this event is being processed.",
            "Nothing. The sender sent one event twice at the same time to a synchronous source. \
            The first request applies it, and a later resend gets the final answer.";
        StoreUnavailable = "store_unavailable",
            "The database could not store the event; try again later.",
            "The database is down, full or read-only, or did not answer within \
            `server.answer_within`, which is 10 seconds by default. `sekali status` and the \
            server's log show its error. The sender gets 503, and Sekali recovers without a \
            restart.";
        // Identification.
        BodyNotJson = "body_not_json",
            "The body is not a single valid JSON document.",
            "Set the provider's webhook to send JSON. If it can only send a form with the JSON or \
            XML in one field, name that field in `map.document`. Then run `sekali reload`, and \
            retry stored events with `sekali events redrive --unusable`. If `sekali refusals list` \
            shows this reason, those events were not stored, so have the sender resend them.";
        BodyTooDeep = "body_too_deep",
            "The body is nested too deeply.",
            "Sekali reads at most 128 levels of JSON, and no key changes that limit. The sender \
            has to send a flatter body.";
        BodyTooManyValues = "body_too_many_values",
            "The body contains too many values.",
            "Sekali reads at most 500,000 JSON values in one body, and no key changes that limit. \
            Have the sender send smaller batches.";
        DuplicateKey = "duplicate_key",
            "A key on a mapped path occurs twice.",
            "A field that the source's `map` or an effect reads occurs twice, as in `{\"id\": 1, \
            \"id\": 2}`, and Sekali does not guess which one is meant. The same holds for a header \
            that the `map` reads. Correct the sender, or read another field.";
        BatchTooLarge = "batch_too_large",
            "The batch contains too many events.",
            "A request may contain at most 4,096 events, and no key changes that limit. Have the \
            sender send smaller batches, and check that the source's `batch` points to the list of \
            events.";
        EventIdMissing = "event_id_missing",
            "The event id is missing or empty.",
            "Usually `map.event_id` points to the wrong field. The request is refused, so correct \
            the path, run `sekali reload`, and have the sender resend the event. If the sender has \
            no ids, write `\"none\"`, but every resend is then applied again. A body that is not \
            JSON can get this reason too, because no path finds anything in it.";
        EventIdTooLong = "event_id_too_long",
            "The event id is longer than 255 bytes.",
            "Check that `map.event_id` points to the event's id, and not to a longer text. No key \
            changes the limit.";
        EventIdInvalid = "event_id_invalid",
            "The event id is not a valid string or number.",
            "The id must be an integer, or a text without control characters. Usually \
            `map.event_id` points to an object or a list. The request is refused, so correct the \
            path, run `sekali reload`, and have the sender resend the event.";
        IdMismatch = "id_mismatch",
            "The id in the header does not match the id in the body.",
            "The places in `map.event_id` and `map.event_id_same_as` have different values, so the \
            request may have been altered. If the sender puts different ids there on purpose, \
            remove `map.event_id_same_as`.";
        FieldInvalid = "field_invalid",
            "A mapped field is not a valid string or number.",
            "If `sekali events show ID` prints a detail code, follow its explanation instead, \
            because such an event may be forged or already applied. Otherwise a path usually \
            points to an object or a list, a text contains a NUL character, or a `jq` filter has \
            failed. A value that the source's `map` reads may have no control characters at all. \
            `sekali events show ID` names the field. Correct the `map` or the effect, run `sekali \
            reload`, and then `sekali events redrive ID`. If `sekali refusals list` shows this \
            reason, those events were not stored, so have the sender resend them.";
        FieldTooLong = "field_too_long",
            "A mapped field is longer than its column.",
            "A value that the source's `map` reads, such as the event's type or its entity's id, \
            may have at most 255 bytes, and `map.source_url` 2,048. Map a shorter field, run \
            `sekali reload`, and retry stored events with `sekali events redrive --unusable`. If \
            `sekali refusals list` shows this reason, those events were not stored, so have the \
            sender resend them.";
        EntityMissing = "entity_missing",
            "The entity's type or id is missing.",
            "The event has no value at `map.entity_id` or `map.entity_type`, so Sekali cannot tell \
            which object it is about. Correct the path, or list several paths if event types \
            differ. Then run `sekali reload`, and retry stored events with `sekali events redrive \
            --unusable`. If `sekali refusals list` shows this reason, those events were not \
            stored, so have the sender resend them.";
        VersionInvalid = "version_invalid",
            "The version is not an integer from 0 to 9223372036854775807.",
            "Check that `map.version` points to a whole number. If the sender's version is a \
            timestamp, set `map.version_is = \"time\"`. Then run `sekali reload`, and retry stored \
            events with `sekali events redrive --unusable`. If `sekali refusals list` shows this \
            reason, those events were not stored, so have the sender resend them.";
        VersionMissing = "version_missing",
            "The source requires a version and the event has none.",
            "The source has `require_version = true`, so the event is a dead letter. Correct \
            `map.version`, or remove `require_version`. Then run `sekali reload` and `sekali \
            events redrive --unusable`.";
        OccurredAtInvalid = "occurred_at_invalid",
            "The time of the event is not RFC 3339 with an offset. A Unix time needs \
            map.time_unit, and a local time needs map.time_offset.",
            "For a Unix time, set `map.time_unit` to `\"seconds\"` or `\"millis\"`. For a time \
            without an offset, set `map.time_offset`, as in `\"+07:00\"`. Then run `sekali \
            reload`, and retry stored events with `sekali events redrive --unusable`. If `sekali \
            refusals list` shows this reason, those events were not stored, so have the sender \
            resend them.";
        OccurredAtInFuture = "occurred_at_in_future",
            "The time of the event is too far in the future.",
            "The limit is the source's `max_future`, which is 5 minutes by default. Check both \
            clocks, `map.time_unit` and `map.time_offset`. Sekali stores such an event, and \
            delays it.";
        PositionMissing = "position_missing",
            "The event has neither a version nor a time to order it by.",
            "An effect with `order = \"latest_wins\"` needs one of the two. Correct `map.version` \
            or `map.occurred_at`, run `sekali reload`, and retry stored events with `sekali events \
            redrive --unusable`. If `sekali refusals list` shows this reason, those events were \
            not stored, so have the sender resend them. If the sender has neither, write `order = \
            \"none\"` in the effect, and the event that arrives last wins.";
        Mirrored = "mirrored",
            "The event's object went into the mirror, and no effect handles the event.",
            "Nothing. If `sekali events show ID` says that the row is not written yet, `sekali \
            status` names the cause.";
        // Order.
        OlderVersion = "older_version",
            "The entity already has a higher version.",
            "Nothing. The event arrived late, as when version 2 arrives after version 3, and must \
            not overwrite newer data. `sekali entities show SOURCE ID` lists the entity's events \
            in order.";
        EqualVersion = "equal_version",
            "The entity already has this version.",
            "Nothing, if the sender raises the version with every change. If different changes can \
            have the same version, set `equal_version = \"tie_break\"` in the source, so that \
            their times decide.";
        OlderTime = "older_time",
            "An event with a later time was already applied to the entity, or wrote the row.",
            "Nothing. The event arrived late, and must not overwrite newer data. `sekali entities \
            show SOURCE ID` lists the entity's events in order.";
        LowerRank = "lower_rank",
            "The entity's last event has the same time, and its type ranks higher.",
            "Nothing, if the right event has won. The source's `rank` orders event types that have \
            the same time, and a type that is later in that list counts as newer.";
        LowerEventId = "lower_event_id",
            "The entity's last event has the same time and rank, and a higher id.",
            "Nothing, if the sender's ids grow with time. If they are random, set `map.sequence` \
            to a field that does grow, or set `tie = \"arrival\"` in the source, so that the event \
            that arrives later wins.";
        EarlierInSequence = "earlier_in_sequence",
            "The entity's last event has the same time and rank, and comes later in the sender's \
            sequence.",
            "Nothing. The fields in `map.sequence`, which a preset may set, show that this event \
            happened first.";
        EarlierArrival = "earlier_arrival",
            "An event that was received later was already applied, and nothing else orders the \
            two.",
            "Nothing. The order of arrival decides between events that have the same time or no \
            time. If the sender has a field that orders them, set `map.version` or `map.sequence` \
            to its path.";
        AlreadyApplied = "already_applied",
            "This event was already applied to the entity.",
            "Nothing. You have replayed the entity's newest event, and effects with `order = \
            \"latest_wins\"` do not run for it twice. To recompute a table after you have changed \
            an effect, run `sekali rebuild TABLE --ask`.";
        Unversioned = "unversioned",
            "The entity is ordered by versions and the event has none.",
            "An event without a version always counts as older than one with a version. Check that \
            `map.version` covers every event type. With `require_version = true`, such events \
            become dead letters, so that you notice them.";
        VersionConflict = "version_conflict",
            "Another event has the same version and different content.",
            "The sender has used one version for two changes, so compare the events that `sekali \
            entities show SOURCE ID` lists. By default, the first to arrive wins. If the sender \
            does this regularly, set `equal_version = \"tie_break\"` in the source.";
        VersionRegressed = "version_regressed",
            "The event has a lower version but a later time than the entity's last event.",
            "Usually the sender was restored from a backup, and its versions have started lower. \
            Sekali then ignores its new events. Run `sekali entities reset SOURCE ID --yes`, and \
            then `sekali events replay EVENT --force` for each ignored event. That also repeats \
            the event's messages, and its SQL effects that have `order = \"none\"`.";
        WaitingForVersion = "waiting_for_version",
            "An earlier version has not arrived yet.",
            "Usually nothing. With `order.contiguous`, version 5 waits for version 4, for up to \
            `order.gap_wait`, which is 5 minutes by default. It is then applied anyway. `sekali \
            entities show SOURCE ID` names the missing versions.";
        WaitingForTime = "waiting_for_time",
            "The event is not due yet.",
            "The event's time is further ahead than `max_future`, which is 5 minutes by default. \
            Sekali applies it at that time, or after 24 hours at the latest. If many events wait, \
            check both clocks, `map.time_unit` and `map.time_offset`. A state that `refresh` has \
            read waits for some seconds too, while the caller runs the handlers.";
        GapTimedOut = "gap_timed_out",
            "Earlier versions did not arrive within the time limit.",
            "Sekali applied the event after `order.gap_wait`, which is 5 minutes by default, \
            although an earlier version is missing. `sekali entities show SOURCE ID` names it. If \
            versions often take longer to arrive, raise `order.gap_wait`.";
        WaitingForTransition = "waiting_for_transition",
            "The event is waiting for earlier transitions of the state machine.",
            "Usually nothing. For example, a refund has arrived before its payment, and is applied \
            right after it. If the earlier event is lost, have the provider resend it within the \
            effect's `wait`, which is 24 hours by default.";
        WaitingForRow = "waiting_for_row",
            "A row that the event needs does not exist yet, or other rows still refer to one that \
            it deletes, or still have a unique value that it writes.",
            "Usually nothing, because the event is applied once the row is there. It becomes a \
            dead letter after the source's `wait_for_row`, which is 24 hours by default. `sekali \
            events show ID` says what is missing. If the row is older than your webhook endpoint, \
            create or import it. If it will never exist, write `no_row = \"skip\"` in the `update` \
            effect, or leave the event out with a `condition`.";
        TransitionTimedOut = "transition_timed_out",
            "The earlier transitions did not arrive within the time limit.",
            "The transition was ignored after the effect's `wait`, which is 24 hours by default, \
            so a payment or refund may be missing from your row. `sekali explain \
            transition_ignored` has the repair.";
        StateReached = "state_reached",
            "The entity is already in the target state.",
            "Nothing. Providers often report one state in several events, and the state's `on` \
            statements run only for the first.";
        StateClosed = "state_closed",
            "The target state cannot be reached from the current state.",
            "Usually nothing, because the event is late, such as a payment that arrives after its \
            refund. If the transition should be possible, as from `EXPIRED` to `PAID`, add it to \
            the effect's `transitions`. Then `sekali events replay ID --force` makes it, but also \
            repeats the event's messages and may repeat its SQL statements.";
        StateUnknown = "state_unknown",
            "The payload does not match any state of the state machine.",
            "Nothing, if you do not track this state. Otherwise look at the event with `sekali \
            events show ID --body`, and add the sender's word for the state to the effect's \
            `values`.";
        // Applying.
        Unchanged = "unchanged",
            "There was nothing left to change.",
            "Usually nothing. The event's effects found no row to change, as when an `update` with \
            `no_row = \"skip\"` has no row. A message has this reason if handlers match its type, \
            but the `when` condition of each one skipped it.";
        NoEffect = "no_effect",
            "No effect matches the event's type.",
            "Nothing, if you do not need this event. Otherwise compare the effects' `when` and \
            `condition` with the event, and check the source's `environment`. After a correction, \
            `sekali events replay ID --force` applies it, and `sekali rebuild TABLE --ask` fills \
            the table of a new `upsert`. Do not replay a payment that your previous webhook \
            handler has processed, or it is applied twice. With the detail `no_handler`, it is \
            your application that has no handler for the event.";
        ConditionFailed = "condition_failed",
            "The condition of an effect could not be evaluated.",
            "The effect's jq filter raised an error or needed more than `worker.filter_memory`, so \
            the event is a dead letter. `sekali events show ID` prints the error. Correct the \
            `condition`, run `sekali reload`, and then `sekali events redrive --reason \
            condition_failed`.";
        FieldMissing = "field_missing",
            "A field that an effect needs is missing.",
            "`sekali events show ID` names the effect and the field. Correct the path. If some \
            events really lack the field, write `missing = \"keep\"` in the column, or `optional = \
            true` in the parameter. Then run `sekali reload` and `sekali events redrive --reason \
            field_missing`.";
        RowMissing = "row_missing",
            "The row that holds the state does not exist.",
            "A `transition` effect waited for its row for longer than its `wait`, which is 24 \
            hours by default. Create the row or correct the effect's `key`, and run `sekali events \
            redrive ID`.";
        WriteGuard = "write_guard",
            "The row already has a higher version than the event.",
            "Another program has stored a higher version in the effect's `version_column`, so the \
            event is a dead letter. If the row is right, run `sekali events dismiss ID --because \
            REASON`. Otherwise correct the row's version, and run `sekali events redrive ID`.";
        Constraint = "constraint",
            "The database rejected the row, or the event waited too long for a row.",
            "Usually a value violates a `not null`, `check` or unique constraint, or does not fit \
            its column's type. `sekali events show ID` prints the error. Correct the effect or the \
            table, and run `sekali events redrive --reason constraint`. With the detail \
            `wait_timed_out`, create the missing row first.";
        ValueOutOfRange = "value_out_of_range",
            "A number does not fit its column, or would be rounded.",
            "`sekali events show ID` prints the error. Give the column a wider type, or correct \
            the effect, for example its `minor_units`. Then run `sekali events redrive --reason \
            value_out_of_range`.";
        EffectTimeout = "effect_timeout",
            "The effect ran longer than allowed.",
            "Sekali retries the event. Usually a statement lacks an index. Add it, or raise the \
            effect's `timeout`, which defaults to the 1 second of `worker.effect_timeout`. A jq \
            filter may run for `worker.filter_timeout`, which is 2 seconds by default, and gets \
            only three attempts.";
        Preempted = "preempted",
            "The effect was interrupted so that incoming webhooks could be stored.",
            "Usually nothing. SQLite has only one writer, so a slow effect gives way to incoming \
            webhooks and is retried. Once the event is a minute old, each interruption uses up an \
            attempt. If that happens, make the statement faster, for example with an index.";
        EffectFailed = "effect_failed",
            "The database could not run the effect.",
            "`sekali events show ID` prints the database's error, such as a missing permission or \
            a mistake in a statement. Sekali retries the event with backoff. After you have \
            corrected the cause, `sekali events redrive ID` retries it at once. If the event has a \
            detail code, `sekali explain DETAIL` says more.";
        RouteFailed = "route_failed",
            "The route returned no final answer; send the request again with the same key to \
            retry.",
            "This concerns an HTTP route of a Rust application that embeds Sekali. Only that route \
            can finish the request, so a redrive does not help. Look for the error in the \
            application's log, and have the client repeat the request.";
        HandlerFailed = "handler_failed",
            "The handler could not apply the event.",
            "`sekali events show ID` names the handler and its error. Sekali retries with backoff, \
            unless the handler has rejected the event. After you have deployed a fix, `sekali \
            events redrive --result failed,retrying` retries at once.";
        ForwardFailed = "forward_failed",
            "Forwarding failed: the application returned no final answer.",
            "Your application is down, answered with an error, or took longer than \
            `forward.timeout`, which is 10 seconds by default. `sekali events show ID` says which. \
            Sekali retries with backoff, and `sekali events redrive ID` retries at once.";
        LeaseLost = "lease_lost",
            "Another worker took the event over.",
            "Nothing. A lease is a worker's time-limited claim on its work, and the worker that \
            holds it now finishes that work. If a worker of a `pull` destination gets this code \
            with 409, it must stop processing the message. Give it a longer `hold`, or let it call \
            `extend` in time.";
        LeaseExpired = "lease_expired",
            "The worker that held the event did not finish in time.",
            "Usually nothing. A process crashed or froze, and another worker took over after \
            `worker.lease`, which is 30 seconds by default. A synchronous source has its own \
            `lease`. If it happens often, look for restarts and memory limits on your nodes. For a \
            `pull` destination, give your workers a longer `hold`.";
        PayloadUnseen = "payload_unseen",
            "The database returned the event without its payload, although both were stored \
            together.",
            "Usually nothing, because Sekali retries the event. If it becomes a dead letter, check \
            that no other program deletes rows from `webhook_payloads`. Restore the row from a \
            backup, and run `sekali events redrive ID`.";
        PayloadMissing = "payload_missing",
            "The payload is no longer stored.",
            "Either the body was erased, or it was deleted after `retention.payloads`, which is 90 \
            days by default. A message without a body is discarded, and needs nothing. If an event \
            is a dead letter, `sekali events show ID` says what to do, such as correcting a \
            payment's row by hand before you redrive.";
        PayloadDamaged = "payload_damaged",
            "The stored payload differs from the one that was received.",
            "A disk fault or a manual edit has changed the stored body or headers, so Sekali does \
            not use them. Restore them from a backup, and run `sekali events redrive ID`. Or give \
            up on the event with `sekali events dismiss ID --because REASON`.";
        SourceRetired = "source_retired",
            "The event's source is no longer configured.",
            "The source's id is listed in `retired`, so its pending events became dead letters. To \
            apply them, put the source back, remove its id from `retired`, and run `sekali reload` \
            and `sekali events redrive --source SOURCE`. Otherwise dismiss each with `sekali \
            events dismiss ID --because REASON`.";
        // Delivery to destinations.
        TransformFailed = "transform_failed",
            "The message could not be built from the payload.",
            "The effect's `transform` or `topic` has failed. The event was applied, but its \
            message is a dead letter that a redrive cannot send. Correct the effect, reload, and \
            run `sekali events replay --source SOURCE --id ID --to DESTINATION --because REASON`. \
            First check with `--dry-run` that only one event matches, because `--id` also matches \
            longer ids. If more match, add `--since` and `--until`. The replay sends all of the \
            event's messages for that destination, including any that were already delivered. Then \
            remove the dead letter with `sekali messages discard NUMBER`.";
        DestinationUnavailable = "destination_unavailable",
            "The destination is unreachable or is not accepting messages.",
            "Check that the destination is running, with `sekali destinations test DESTINATION`. \
            `sekali messages list` shows the last error. Sekali retries for about a day by \
            default, and then keeps the message as a dead letter, which `sekali messages redrive \
            --all` sends again.";
        MessageRefused = "message_refused",
            "The destination or application rejected the message.",
            "A handler has rejected the event, or the destination answered with an error. Sekali \
            retries most errors, such as 400 or 404, but not a handler's rejection, 410 or 413. \
            `sekali events show ID` prints the answer. Correct the cause, and run `sekali events \
            redrive ID`. If a forward's answer had a status that counts as `final`, `sekali events \
            redrive --source SOURCE --since TIME --reason message_refused` forwards those events \
            again. That includes the events that your application refused on purpose, so list them \
            first.";
        WaitingForMessage = "waiting_for_message",
            "Another message about the same entity or event has to be sent first, or the source's \
            first import has to end.",
            "Usually nothing, because the message follows automatically. With `on_dead = \
            \"block\"`, it waits until you redrive or discard the entity's dead letter, which \
            `sekali messages list --dead` shows. With `import.handlers = true`, it waits until one \
            import of the source is complete.";
        DestinationRetired = "destination_retired",
            "The destination is no longer configured.",
            "The destination's id is listed in `retired`, so its pending messages became dead \
            letters. To send them, put the destination back, remove its id from `retired`, and run \
            `sekali reload` and `sekali messages redrive --all --to DESTINATION`. Otherwise run \
            `sekali messages discard --all --to DESTINATION`.";
        AttemptsExhausted = "attempts_exhausted",
            "The maximum number of attempts was reached.",
            "The last of the `retry.max_attempts` attempts ended without a result, usually because \
            its process died. Check the log for a crash or a lack of memory, since this event may \
            be the cause. Then run `sekali events redrive ID`.";
        // Operators.
        Redriven = "redriven",
            "An operator requested a retry.",
            "Nothing. The event or message is queued after a redrive, and a running server tries \
            it again.";
        Replayed = "replayed",
            "An operator asked to apply the event again.",
            "Nothing. The event is queued after `sekali events replay`, and a running server \
            applies it. If a replay sends a message a second time and that fails, the message is \
            discarded with this reason. `sekali events show ID` prints its error.";
        GivenBack = "given_back",
            "The worker stopped and released its lease.",
            "Nothing. A worker that shuts down releases its unfinished work, so that another \
            worker can continue at once.";
        DiscardedByOperator = "discarded_by_operator",
            "An operator discarded the message, or dismissed the dead letter.",
            "Nothing. Someone has given up on it, with `sekali events dismiss`, `sekali messages \
            discard` or the console. Or a redrive has found that an unusable event is a duplicate \
            or a batch, and other events apply its changes. `sekali events show ID` prints the \
            event's history.";
        AdmittedByOperator = "admitted_by_operator",
            "The request was refused, and an operator admitted it later.",
            "Nothing. Its signature did not verify when it arrived, and did after the source was \
            corrected. `sekali events show ID` says who admitted it.";
        ErasedByOperator = "erased_by_operator",
            "An operator erased the content.",
            "Nothing. Someone ran `sekali events erase` or `sekali entities erase`, which cannot \
            be undone. A resend of the event is still a duplicate.";
        EntityReset = "entity_reset",
            "An operator cleared the entity's position.",
            "Nothing. This entry in an event's history records `sekali entities reset`. Sekali has \
            forgotten the entity's newest version and time, so the sender can start again at a \
            lower version.";
        VariantAccepted = "variant_accepted",
            "An operator accepted a variant as a separate event.",
            "Nothing. A variant is a delivery that conflicts with a stored event, and that Sekali \
            kept for review. After `sekali events accept`, it is an event of its own, and its \
            effects and handlers run.";
    }
}

codes! {
    /// Why an event or message has its status, if the [`Reason`] is too coarse.
    /// Later releases add codes.
    #[non_exhaustive]
    Detail {
        WaitingForTable = "waiting_for_table",
            "An effect no longer fits its table, for example because a column was dropped; the \
            event waits until the table or the effect is corrected.",
            "This comes with the reason `effect_failed`. `sekali check` names what does not fit. \
            Change the table back, or correct the effect and run `sekali reload`. The event does \
            not use up its attempts, and needs no redrive.";
        WaitingForLock = "waiting_for_lock",
            "Another session has locked a table or row that the event needs; the event waits until \
            the lock is released.",
            "This comes with the reason `effect_failed`, often during a migration. Wait for the \
            session that `sekali status` names, or end it. The event does not use up its attempts, \
            and is applied within a minute of the lock's release.";
        WaitingForProvider = "waiting_for_provider",
            "The provider's API cannot be read at the moment; the notice waits until Sekali can \
            fetch its object.",
            "This comes with the reason `effect_failed`. A notice is a webhook that a source with \
            `fetch` checks with the provider's API first. `sekali status` says whether the API is \
            down, has asked for a pause, or rejects `api.key`, which you must then correct. The \
            notice does not use up its attempts.";
        Fetched = "fetched",
            "The notice has been checked with the provider's API; the change that it announced is \
            stored as a separate event.",
            "Nothing. This comes with the reason `no_effect`. A source with `fetch` stores each \
            webhook as a notice, which runs no effects. Your effects run for the separate event, \
            which contains the object.";
        ObjectUnknown = "object_unknown",
            "The provider does not know the object that the notice names.",
            "This comes with the reason `no_effect`. Either the id is made up, or `api.key` \
            belongs to another account or to the wrong mode (test or live). After you have \
            corrected the key, run `sekali events replay --source SOURCE --type notice --force \
            --because key`.";
        NotConfirmed = "not_confirmed",
            "The provider's API does not confirm the notice, so no effect has run for it.",
            "This comes with the reason `field_invalid`. The webhook may be forged, so look the \
            payment up at the provider. If it is real, check that `api.key` and `api.url` belong \
            to the right account and mode (test or live). `sekali events redrive ID` then asks the \
            API again.";
        FullEvent = "full_event",
            "The source expects thin events and fetches their objects, so this full event is not \
            applied.",
            "This comes with the reason `field_invalid`. A full event contains its object, and a \
            thin event only names it. Configure Stripe to send only thin events to this source. If \
            no thin event has reported the same change, apply this one with `sekali events redrive \
            ID`. Otherwise run `sekali events dismiss ID --because handled`, after which it can \
            never be applied.";
        WaitTimedOut = "wait_timed_out",
            "The event waited for a row for longer than wait_for_row allows.",
            "This comes with the reason `constraint` for an event, and `waiting_for_row` for a \
            message. The default limit is 24 hours. `sekali events show ID` says what is missing. \
            Create that row, and run `sekali events redrive ID`.";
        NoHandler = "no_handler",
            "The application has no handler for the event.",
            "This comes with the reason `no_effect`, on the message, or on the event if a forward \
            calls your handlers. Nothing needs doing if you do not need this event type. After you \
            have added a handler, `sekali events replay --source SOURCE --type TYPE --since TIME \
            --to DESTINATION --handler NAME` counts the events that it has missed, and `--yes` \
            runs it for them. If a forward calls your handlers, the destination is `forward`. For \
            an `after` handler, write `--because REASON` in place of `--handler NAME`, which runs \
            it at once.";
        GrantMissing = "grant_missing",
            "An effect needs one of Sekali's tables that the database role may not use.",
            "This comes with the reason `effect_failed`. Only old dead letters have it, because \
            `serve` does not start without its grants. Run `sekali events redrive --reason \
            effect_failed`.";
        SignatureContradicted = "signature_contradicted",
            "An unsigned field contradicts a signed one, so the event may be forged and is not \
            applied.",
            "This comes with the reason `field_invalid`. An example is a Midtrans `settlement` \
            whose signed status code says that the payment is pending. Look up the true status at \
            the provider, and then run `sekali events dismiss ID --because REASON`.";
        Forwarded = "forwarded",
            "The event was forwarded, and the application accepted it; this does not depend on the \
            handlers that get the event as a message.",
            "Nothing. This can come with any reason. It occurs only if a source has a plain \
            forward and also sends messages to handlers.";
        OrderUndecodable = "order_undecodable",
            "The ordering data that Sekali stores for a row or an entity is damaged, or was \
            written by a newer version of Sekali.",
            "This comes with the reason `effect_failed`. If a newer version wrote the data, \
            upgrade this node. Otherwise, as the tables' owner, run the SQL statement that `sekali \
            events show ID` prints. Then run `sekali rebuild TABLE --ask` for each table that the \
            event writes, and `sekali events redrive ID`.";
        NoColumns = "no_columns",
            "The event contains none of the fields that its effects map to columns.",
            "This can come with any reason. Usually the sender has a second payload format, so \
            your row may be out of date. Compare `sekali events show ID --body` with the effect's \
            paths, and correct them. `sekali explain events_mismatched` has the whole repair.";
        NoState = "no_state",
            "The event lacks the field from which its effect reads the payment's state.",
            "This can come with any reason, and your row may lack a payment. Compare `sekali \
            events show ID --body` with the path in `states.state`, and correct it. `sekali \
            explain events_mismatched` has the whole repair.";
        NoTime = "no_time",
            "The event has no timestamp, but its effect writes the event's time to a required \
            column.",
            "This can come with any reason. Correct `map.occurred_at`, so that new events have a \
            time. Stored events keep having none, so for them fill the column from \
            `[\"event:occurred_at\", \"event:received_at\"]`. `sekali explain events_mismatched` \
            has the whole repair.";
        UnknownForm = "unknown_form",
            "No effect handles the event, because it has no type, or its type is not in the usual \
            field.",
            "This comes with the reason `no_effect`. Usually the sender has a second payload \
            format. Look at it with `sekali events show ID --body`, and add an effect for it, with \
            `when = [\"unknown\"]` if it has no type. `sekali explain events_mismatched` has the \
            whole repair.";
        LiveIgnored = "live_ignored",
            "The event is a live event, and was not applied because its source was set to the test \
            environment.",
            "This comes with the reason `no_effect`. In production, real payments may be missing \
            from your rows. Set `environment = \"live\"` on every node, and run the command that \
            `sekali status` prints, which applies the ignored events. In a copy of production, \
            leave the setting as it is. There, the pending messages of live events become dead \
            letters with this detail, so that they are not sent twice.";
        EarlierStateMissing = "earlier_state_missing",
            "A transition was ignored, because the event for an earlier state did not arrive in \
            time.",
            "This comes with the reason `transition_timed_out`, or with any reason if another \
            effect of the event ran. A payment or refund may be missing from your row. Have the \
            provider resend the earlier event, and then replay this one as `sekali explain \
            transition_ignored` describes.";
        ClosedByOther = "closed_by_other",
            "A transition was ignored, because the row is in a state that was not set by an event, \
            for example by your application.",
            "This comes with the reason `state_closed`, or with any reason if another effect of \
            the event ran. A payment or refund may be missing from your row, and `sekali explain \
            transition_ignored` has the repair. To have such events applied, add a transition from \
            that state to the effect's `transitions`.";
    }
}

impl Reason {
    /// Returns whether a request was refused because its signature is wrong or missing.
    pub fn is_about_signature(self) -> bool {
        matches!(
            self,
            Self::SignatureMissing
                | Self::SignatureMalformed
                | Self::SignatureWrong
                | Self::SignatureTooMany
                | Self::SignatureUntrustedKey
        )
    }

    /// Returns whether the effect was interrupted before it could succeed or fail.
    pub fn is_interruption(self) -> bool {
        matches!(self, Self::EffectTimeout | Self::Preempted)
    }

    /// Returns whether only waiting events, failed events and dead letters can have this reason.
    ///
    /// Leaving a reason out of this list only slows down searches for it.
    /// They still find every event.
    pub fn is_only_for_unfinished(self) -> bool {
        matches!(
            self,
            Self::FieldInvalid
                | Self::EntityMissing
                | Self::VersionMissing
                | Self::PositionMissing
                | Self::WaitingForVersion
                | Self::WaitingForTime
                | Self::WaitingForTransition
                | Self::WaitingForRow
                | Self::RowMissing
                | Self::ConditionFailed
                | Self::FieldMissing
                | Self::Constraint
                | Self::ValueOutOfRange
                | Self::EffectTimeout
                | Self::Preempted
                | Self::EffectFailed
                | Self::ForwardFailed
                | Self::HandlerFailed
                | Self::LeaseLost
                | Self::LeaseExpired
                | Self::PayloadUnseen
                | Self::PayloadMissing
                | Self::PayloadDamaged
                | Self::SourceRetired
                | Self::AttemptsExhausted
                | Self::Redriven
                | Self::Replayed
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{Outcome, Reason, Status};

    #[test]
    fn codes_are_unique_and_find_their_value() {
        for (index, reason) in Reason::ALL.iter().enumerate() {
            assert_eq!(Reason::from_code(reason.code()), Some(*reason));
            assert!(
                Reason::ALL[..index]
                    .iter()
                    .all(|other| other.code() != reason.code())
            );
            assert!(reason.sentence().ends_with('.'), "{reason} has no sentence");
        }
        assert_eq!(Status::from_code("dead_letter"), Some(Status::DeadLetter));
        assert_eq!(Outcome::from_code("rejected_replay"), Some(Outcome::Replay));
        assert_eq!(Reason::from_code("nonsense"), None);
    }
}
