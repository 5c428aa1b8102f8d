//! Distinct events that look alike are both stored, and a signed event that does not fit the
//! mapping is not refused.

use sekali_verify::CannotSign;

use super::fixture::{Case, Fixture};
use super::{now_ms, preset, request, send, send_as_is, serve, stored, verifier};

#[test]
fn after_each_pair_the_row_shows_what_the_provider_shows() {
    let mut wrong = Vec::new();
    for fixture in Fixture::all() {
        let has = |name: &str| fixture.events.contains_key(name);
        let pairs = [
            ("same_second", &["first", "second"][..], 2),
            (
                "twice",
                &["first", if has("retry") { "retry" } else { "first" }],
                1,
            ),
            ("equal_bodies", &["first", "second", "again"], 3),
            ("late", &["first", "older"], 2),
        ]
        .map(|(name, send, events)| Case {
            name: name.into(),
            revision: Some(2),
            send: send.iter().map(ToString::to_string).collect(),
            events,
            ..fixture.pairs.clone()
        });
        let server = fixture.start(&fixture.config(&pairs), &pairs).serve();
        for pair in pairs {
            let rows = if pair.send.iter().all(|name| has(name)) {
                fixture.play(&server, &pair)
            } else {
                Err("it has no events".into())
            };
            let holds = rows.as_ref().is_ok_and(|rows| {
                rows.values()
                    .eq([&pair.shows[usize::from(pair.name == "same_second")]])
            });
            let limit = pair.limits.get(&pair.name);
            if holds == limit.is_some() {
                wrong.push(format!(
                    "{}: {}: {rows:?}, with the limit {limit:?}",
                    fixture.name, pair.name
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn equal_credentials_are_no_replay() {
    let server = serve(&["midtrans", "xendit", "cloudevents"].map(preset), "");
    let midtrans = |status: &str| {
        format!(
            r#"{{"transaction_id":"t","order_id":"o","status_code":"200","gross_amount":"10000.00","transaction_status":"{status}"}}"#
        )
    };
    for status in ["capture", "settlement"] {
        let sent = request(&server, "midtrans", &midtrans(status));
        assert_eq!(send(&server, preset("midtrans"), sent).status, 200);
    }
    for id in ["x-1", "x-2"] {
        let mut sent = request(
            &server,
            "xendit",
            r#"{"event":"payment.capture","data":{"payment_id":"p"}}"#,
        );
        sent.headers.insert("webhook-id", id.parse().unwrap());
        assert_eq!(send(&server, preset("xendit"), sent).status, 202);
    }
    for id in ["1", "2"] {
        let body = format!(r#"{{"specversion":"1.0","type":"t","source":"/a","id":"{id}"}}"#);
        let sent = request(&server, "cloudevents", &body);
        assert_eq!(send(&server, preset("cloudevents"), sent).status, 202);
    }
    assert_eq!(
        stored(&server),
        [
            "t:capture:200",
            "t:settlement:200",
            "x-1",
            "x-2",
            "/a 1",
            "/a 2"
        ]
    );
}

#[test]
fn the_same_signed_bytes_under_another_id_are_a_replay() {
    let server = serve(&[preset("github")], "");
    let push = |id: &str| {
        let mut sent = request(&server, "github", r#"{"repository":{"id":1}}"#);
        sent.headers
            .insert("x-github-delivery", id.parse().unwrap());
        send(&server, preset("github"), sent)
    };
    assert_eq!(push("d-1").says(), "202 accepted");
    assert_eq!(push("d-1").says(), "200 duplicate");
    assert_eq!(push("d-2").says(), "200 rejected_replay");
}

#[test]
fn a_signed_event_that_does_not_fit_is_stored_and_not_refused() {
    let effect = "[[source.effect]]\n# accept: mixed_objects\nkind = \"upsert\"\nwhen = [\"customer.*\"]\ntable = \"orders\"\n\
        key = { entity_id = \"event:entity_id\" }\ncolumns = { status = \"/type\", last_event_id = \"event:id\" }\n";
    let stripe = super::start(&[preset("stripe")], effect).serve();
    let bodies = [
        r#"{"id":"evt_1","type":"balance.available","data":{"object":{"object":"balance"}}}"#,
        r#"{"id":"evt_2","type":"customer.created","created":1767225600,"data":{"object":{}}}"#,
        r#"{"id":"evt_3","type":"customer.created","created":"yesterday","data":{"object":{"id":"c"}}}"#,
        r#"{"ping":true}"#,
        r#"[]"#,
        "not json",
        "",
    ];
    for body in bodies {
        let reply = send(&stripe, preset("stripe"), request(&stripe, "stripe", body));
        assert_eq!(reply.status, 202, "{body}: {}", reply.text());
    }
    stripe.wait_applied();
    let state = |id: &str| {
        stripe.column("select processing_status || ' ' || status_reason from webhook_inbox where event_id = ?", &[&id])
    };
    assert_eq!(state("evt_1"), ["ignored_unmatched no_effect"]);
    assert_eq!(state("evt_2"), ["dead_letter entity_missing"]);
    assert_eq!(state("evt_3"), ["dead_letter occurred_at_invalid"]);
}

#[test]
fn every_preset_stores_a_ping_that_it_never_heard_of() {
    let able: Vec<_> = sekali_verify::Preset::all()
        .filter(|preset| preset.can_sign() && preset.name != "cloudevents")
        .collect();
    let server = serve(&able, "");
    let mut told = 0;
    for preset in able {
        let mut ping = request(&server, preset.name, r#"{"hello":["world"]}"#);
        if preset.name == "twilio" {
            ping.headers.insert(
                "content-type",
                "application/x-www-form-urlencoded".parse().unwrap(),
            );
            ping.body = "hello=world".into();
        }
        let signed = match verifier(preset).sign_request(ping, now_ms()) {
            // The scheme signs fields that the ping lacks.
            Err(CannotSign::Body) => continue,
            signed => signed.unwrap(),
        };
        let reply = send_as_is(&server, &signed);
        assert!(
            (200..300).contains(&reply.status),
            "{}: {} {}",
            preset.name,
            reply.status,
            reply.text()
        );
        told += 1;
    }
    assert!(told > 80, "only {told} pings were sent");
}

#[test]
fn the_replay_guard_can_be_switched_off_but_not_on() {
    let server = serve(&[preset("github")], "replay_guard = false");
    for id in ["d-1", "d-2"] {
        let mut sent = request(&server, "github", r#"{"zen":"again"}"#);
        sent.headers
            .insert("x-github-delivery", id.parse().unwrap());
        assert_eq!(send(&server, preset("github"), sent).says(), "202 accepted");
    }
    let refused = super::start(&[preset("stripe")], "replay_guard = true").refusal();
    assert!(refused.contains("replay_guard"), "{refused}");
}

#[test]
fn binary_cloudevents_with_a_list_in_them_are_one_event() {
    let server = serve(&[preset("cloudevents")], "");
    let mut sent = request(&server, "cloudevents", "[{\"a\":1},{\"a\":2}]");
    for (name, value) in [
        ("ce-id", "1"),
        ("ce-source", "/s%20x"),
        ("ce-type", "t"),
        ("ce-specversion", "1.0"),
    ] {
        sent.headers.insert(name, value.parse().unwrap());
    }
    assert_eq!(
        send(&server, preset("cloudevents"), sent.clone()).status,
        202
    );
    sent.body = "[]".into();
    sent.headers.insert("ce-id", "2".parse().unwrap());
    assert_eq!(send(&server, preset("cloudevents"), sent).status, 202);
    assert_eq!(stored(&server), ["/s x 1", "/s x 2"]);
}

#[test]
fn changes_in_one_second_are_told_apart_by_their_ids() {
    let effect = "[[source.effect]]\n# accept: mixed_objects\nkind = \"upsert\"\ntable = \"orders\"\n\
        key = { entity_id = \"event:entity_id\" }\ncolumns = { status = \"/topic\", last_event_id = \"event:id\" }\n";
    let server = super::start(&[preset("intercom")], effect).serve();
    for id in ["n-1", "n-2"] {
        let body = format!(
            r#"{{"id":"{id}","topic":"{id}","data":{{"item":{{"type":"c","id":"7","updated_at":1759999998}}}}}}"#
        );
        assert_eq!(
            send(
                &server,
                preset("intercom"),
                request(&server, "intercom", &body)
            )
            .status,
            202
        );
        server.wait_applied();
    }
    assert_eq!(server.column("select status from orders", &[]), ["n-2"]);
}

#[test]
fn either_of_mollie_s_two_signature_lines_counts() {
    let server = serve(&[preset("mollie")], "");
    for turn in 0..2 {
        let body = format!(r#"{{"id":"event_{turn}"}}"#);
        let mut signed = verifier(preset("mollie"))
            .sign_request(request(&server, "mollie", &body), now_ms())
            .unwrap();
        let mut lines = [
            signed.headers.remove("x-mollie-signature").unwrap(),
            format!("sha256={}", "0".repeat(64)).parse().unwrap(),
        ];
        lines.rotate_left(turn);
        for line in lines {
            signed.headers.append("x-mollie-signature", line);
        }
        send_as_is(&server, &signed);
    }
    assert_eq!(stored(&server), ["event_0", "event_1"]);
}
