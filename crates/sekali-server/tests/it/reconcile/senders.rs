//! Each provider's webhooks: their bodies and signatures, and the source that receives them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use serde_json::{Value, json};

use super::apis;
use super::stand_in::{Account, ApiResult, Attempt, time};
use crate::support::{Connection, Reply, TlsRequest, now};

pub(crate) const SECRET: &str = "fake-secret-for-tests-only-00001";
/// [`SECRET`] as Standard Webhooks writes it.
pub(super) const BASE64_SECRET: &str = "whsec_ZmFrZS1zZWNyZXQtZm9yLXRlc3RzLW9ubHktMDAwMDE=";
/// The URL that the receiver sees. [`Connection`] always sends this host.
pub(super) const ENDPOINT: &str = "http://test/hooks/shop";
const SECRETS: &str = "secrets = ['env:SECRET']";

type Headers = Vec<(&'static str, String)>;

/// How a provider reports its rate limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RateLimit {
    StatusOnly,
    RetryAfter,
    ResetSecond,
    ResetDate,
    GitHub,
}

pub(crate) struct Provider {
    /// Lines of the source's table.
    pub(super) settings: &'static [&'static str],
    pub(super) api: fn(&mut Account, &TlsRequest) -> ApiResult,
    pub(super) rate_limit: RateLimit,
    /// Builds an event from its id, its entity's number and its time.
    body: fn(&str, i64, i64) -> Value,
    /// Returns the headers and the body of a delivery.
    pub(super) sign: fn(&Attempt) -> (Headers, String),
}

impl Provider {
    /// Builds `evt_NUMBER`, which is about an entity of its own.
    pub(super) fn event(&self, number: i64, at_ms: i64) -> Attempt {
        let event_id = format!("evt_{number}");
        Attempt {
            id: 0,
            body: (self.body)(&event_id, number, at_ms),
            event_id,
            at_ms,
            is_resend: false,
        }
    }

    pub(super) fn send(&self, attempt: &Attempt, address: &str) -> Reply {
        let (signed, body) = (self.sign)(attempt);
        let mut headers = vec![("Content-Type", "application/json")];
        headers.extend(signed.iter().map(|(name, value)| (*name, value.as_str())));
        Connection::open(address).ask("POST /hooks/shop", &headers, &body)
    }
}

fn mac(text: &str) -> hmac::Tag {
    hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()),
        text.as_bytes(),
    )
}

pub(crate) static STRIPE: Provider = Provider {
    settings: &["preset = 'stripe'", SECRETS],
    api: apis::stripe,
    rate_limit: RateLimit::StatusOnly,
    body: |id, number, at_ms| {
        json!({
            "id": id, "type": "customer.updated", "created": at_ms / 1000, "api_version": "2024-06-20",
            "data": { "object": { "id": format!("cus_{number}"), "object": "customer", "balance": number } },
        })
    },
    sign: |attempt| {
        let at = now();
        let body = format!("{:#}", attempt.body);
        let signature = hex::encode(mac(&format!("{at}.{body}")));
        (
            vec![("Stripe-Signature", format!("t={at},v1={signature}"))],
            body,
        )
    },
};

pub(super) static GITHUB: Provider = Provider {
    settings: &[
        "preset = 'github'\nrevision = 4",
        SECRETS,
        "api.settings.hook = 'repos/acme/shop/hooks/7'",
    ],
    api: apis::github,
    rate_limit: RateLimit::GitHub,
    body: |_, number, at_ms| {
        let issue = json!({ "id": number, "updated_at": time(at_ms) });
        json!({ "action": "edited", "issue": issue, "repository": { "id": 5 } })
    },
    sign: |attempt| {
        // The log does not have the signed bytes.
        let body = format!("{:#}", attempt.body);
        let signature = format!("sha256={}", hex::encode(mac(&body)));
        let headers = vec![
            ("X-GitHub-Delivery", attempt.event_id.clone()),
            ("X-GitHub-Event", "issues".to_owned()),
            ("X-Hub-Signature-256", signature),
        ];
        (headers, body)
    },
};

pub(super) static GITLAB: Provider = Provider {
    settings: &[
        "preset = 'gitlab'\nrevision = 4",
        SECRETS,
        "api.settings.hook = 'projects/5/hooks/7'",
    ],
    api: apis::gitlab,
    rate_limit: RateLimit::ResetSecond,
    body: |_, number, at_ms| {
        let issue = json!({ "id": number, "action": "update", "updated_at": time(at_ms) });
        json!({ "object_kind": "issue", "object_attributes": issue })
    },
    sign: |attempt| {
        let headers = vec![
            ("Idempotency-Key", attempt.event_id.clone()),
            ("X-Gitlab-Event", gitlab_event(attempt).to_owned()),
            ("X-Gitlab-Token", SECRET.to_owned()),
        ];
        (headers, attempt.body.to_string())
    },
};

pub(super) fn gitlab_event(attempt: &Attempt) -> &'static str {
    if attempt.body["object_kind"] == "push" {
        "Push Hook"
    } else {
        "Issue Hook"
    }
}

pub(super) static PAYPAL: Provider = Provider {
    settings: &["preset = 'paypal'", "settings.webhook_id = 'WH-7'"],
    api: apis::paypal,
    rate_limit: RateLimit::StatusOnly,
    body: |id, number, at_ms| {
        json!({
            "id": id, "event_type": "PAYMENT.CAPTURE.COMPLETED", "create_time": time(at_ms),
            "resource_type": "capture", "resource": { "id": format!("CAP{number}") },
        })
    },
    sign: |_| panic!("only PayPal can sign with its certificate"),
};

pub(super) static PADDLE: Provider = Provider {
    settings: &[
        "preset = 'paddle'",
        SECRETS,
        "api.settings.notification_setting_id = 'ntfset_7'",
    ],
    api: apis::paddle,
    rate_limit: RateLimit::RetryAfter,
    body: |id, number, at_ms| {
        json!({
            "event_id": id, "event_type": "customer.updated", "occurred_at": time(at_ms),
            "data": { "id": format!("ctm_{number}") },
        })
    },
    sign: |attempt| {
        let at = now();
        let mut body = attempt.body.clone();
        body["notification_id"] = json!(format!("ntf_{}", attempt.id));
        let signature = hex::encode(mac(&format!("{at}:{body}")));
        (
            vec![("Paddle-Signature", format!("ts={at};h1={signature}"))],
            body.to_string(),
        )
    },
};

pub(super) static POLAR: Provider = Provider {
    settings: &[
        "preset = 'polar'",
        "secrets = ['env:BASE64_SECRET']",
        "api.settings.endpoint_id = 'endpoint-7'",
    ],
    api: apis::polar,
    rate_limit: RateLimit::RetryAfter,
    body: |_, number, at_ms| {
        let data = json!({ "id": format!("order-{number}") });
        json!({ "type": "order.updated", "timestamp": time(at_ms), "data": data })
    },
    sign: |attempt| {
        let id = attempt.event_id.clone();
        let at = now();
        let body = attempt.body.to_string();
        let signature = BASE64_STANDARD.encode(mac(&format!("{id}.{at}.{body}")));
        let headers = vec![
            ("webhook-id", id),
            ("webhook-timestamp", at.to_string()),
            ("webhook-signature", format!("v1,{signature}")),
        ];
        (headers, body)
    },
};

pub(super) static SQUARE: Provider = Provider {
    settings: &["preset = 'square'\nrevision = 4", SECRETS],
    api: apis::square,
    rate_limit: RateLimit::StatusOnly,
    body: |id, number, at_ms| {
        json!({
            "event_id": id, "merchant_id": "M5", "type": "payment.updated", "created_at": time(at_ms),
            "data": { "type": "payment", "id": format!("P{number}") },
        })
    },
    sign: |attempt| {
        let body = attempt.body.to_string();
        let signature = BASE64_STANDARD.encode(mac(&format!("{ENDPOINT}{body}")));
        (vec![("x-square-hmacsha256-signature", signature)], body)
    },
};

pub(super) static GOCARDLESS: Provider = Provider {
    settings: &[
        "preset = 'gocardless'\nrevision = 4",
        SECRETS,
        "api.settings.endpoint_url = 'http://test/hooks/shop'",
    ],
    api: apis::gocardless,
    rate_limit: RateLimit::ResetDate,
    body: |id, number, at_ms| {
        json!({
            "id": id, "resource_type": "payments", "action": "confirmed", "created_at": time(at_ms),
            "links": { "payment": format!("PM{number}") },
        })
    },
    sign: |attempt| {
        let body = json!({ "events": [attempt.body] }).to_string();
        (vec![("Webhook-Signature", hex::encode(mac(&body)))], body)
    },
};
