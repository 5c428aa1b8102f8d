//! Notifications in SNAP BI get the answers of that standard.

use serde_json::json;

use super::fixture::Fixture;
use super::{preset, request, send_as_is, serve};
use crate::support::now;

#[test]
fn events_and_duplicates_get_the_code_of_their_service() {
    let doku = Fixture::of("doku");
    for mode in ["mode = 'async'", "mode = 'sync'"] {
        let server = serve(&[doku.preset()], mode);
        let send = |path, event| doku.deliver(&server, path, &doku.event(event), None);
        for path in ["doku/v1/transfer-va/payment", "doku"] {
            let reply = send(path, "snap");
            let account = json!({
                "partnerServiceId": "   10001", "customerNo": "1", "virtualAccountNo": "   100011",
                "virtualAccountName": "Test Customer", "trxId": "INV-2", "paymentRequestId": "pay-1",
            });
            assert_eq!(
                reply.json(),
                json!({ "responseCode": "2002500", "responseMessage": "Successful", "virtualAccountData": account })
            );
            let time = reply.header("x-timestamp").unwrap();
            assert_eq!(&time[19..], "+07:00");
            assert!((sekali_verify::parse_time(time).unwrap() / 1_000_000_000 - now()).abs() < 60);
        }
        assert_eq!(send("doku", "debit").json()["responseCode"], "2005600");
        assert_eq!(
            send("doku/v1.0/qr/qr-mpm-notify", "debit").json()["responseCode"],
            "2005200"
        );
        assert_eq!(
            send("doku/v1.0/debit/notify", "first").json()["event_id"],
            "req-1"
        );
    }
}

#[test]
fn a_refusal_has_a_code_and_repeats_nothing() {
    let server = serve(&[preset("doku"), preset("midtrans")], "");
    for source in ["doku", "midtrans"] {
        let path = format!("{source}/v1.0/transfer-va/payment");
        let mut request = request(&server, &path, r#"{"virtualAccountNo":"1"}"#);
        request
            .headers
            .insert("x-signature", "wrong".parse().unwrap());
        assert_eq!(
            send_as_is(&server, &request).json(),
            json!({ "responseCode": "4012500", "responseMessage": "Unauthorized" })
        );
        request
            .headers
            .insert("content-encoding", "gzip".parse().unwrap());
        assert_eq!(
            send_as_is(&server, &request).json()["responseCode"],
            "4152500"
        );
    }
}

#[test]
fn a_sources_own_answer_stays() {
    let doku = Fixture::of("doku");
    let server = serve(&[doku.preset()], "answer.body = 'OK'");
    assert_eq!(
        doku.deliver(&server, "doku", &doku.event("snap"), None)
            .text(),
        "OK"
    );
}
