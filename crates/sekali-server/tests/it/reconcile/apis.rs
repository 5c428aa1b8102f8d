//! Each provider's API, after its documentation and libraries.
//! Do not adapt these to a preset: they are its check.
//!
//! They are stricter than the providers in one way.
//! A time filter is required, so that a misspelled one fails.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use jiff::Timestamp;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::senders::{ENDPOINT, gitlab_event};
use super::stand_in::{
    Account, ApiResult, Attempt, WRITE_KEY, numbered_page, page_after, reply, time, with_header,
};
use crate::support::{TlsRequest, now};

/// The private key of the GitHub App with the id 42.
pub(super) const APP_KEY: &str = include_str!("fake-app.key.pem");
const ALL_TIME: RangeInclusive<i64> = 0..=i64::MAX;

fn require(holds: bool, status: u16) -> ApiResult<()> {
    if holds { Ok(()) } else { Err(status) }
}

fn bearer(request: &TlsRequest) -> &str {
    request
        .header("authorization")
        .strip_prefix("Bearer ")
        .unwrap_or_default()
}

fn json_body(request: &TlsRequest) -> ApiResult<Value> {
    require(request.header("content-type") == "application/json", 415)?;
    serde_json::from_slice(&request.body).map_err(|_| 400)
}

/// Returns what a route has in place of the pattern's `*`.
fn id_in<'r>(route: &'r str, pattern: &str) -> Option<&'r str> {
    let (before, after) = pattern.split_once('*')?;
    route.strip_circumfix(before, after)
}

fn parse_time(text: Option<&str>) -> ApiResult<i64> {
    text.and_then(|text| text.parse::<Timestamp>().ok())
        .map(Timestamp::as_millisecond)
        .ok_or(400)
}

fn window(request: &TlsRequest, from: &str, to: &str) -> ApiResult<RangeInclusive<i64>> {
    Ok(parse_time(request.parameter(from))?..=parse_time(request.parameter(to))?)
}

/// Returns the request's URL with one parameter changed.
fn link(account: &Account, request: &TlsRequest, name: &str, value: String) -> String {
    let mut parameters = request.query.clone();
    parameters.insert(name.to_owned(), value);
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(parameters)
        .finish();
    let path = request.route.trim_start_matches("GET ");
    format!("{}{path}?{query}", account.url)
}

pub(super) fn stripe(account: &mut Account, request: &TlsRequest) -> ApiResult {
    account.authorize(bearer(request))?;
    require(request.route == "GET /v1/events", 404)?;

    let second = |name: &str| {
        request
            .parameter(name)
            .and_then(|text| text.parse::<i64>().ok())
            .ok_or(400_u16)
    };
    let from_ms = second("created[gte]")? * 1000;
    let to_ms = second("created[lte]")? * 1000 + 999;
    let list = account.events(from_ms..=to_ms);
    let len = account.page_len(request.parameter("limit"), 100)?;
    let page = page_after(list, request.parameter("starting_after"), len)?;
    let body = json!({ "object": "list", "data": page.bodies(), "has_more": page.has_more });
    Ok(reply(200, body))
}

pub(super) fn github(account: &mut Account, request: &TlsRequest) -> ApiResult {
    require(!request.header("user-agent").is_empty(), 403)?;
    let (hook, key) = if request.route.contains(" /app/") {
        require(is_app_token(bearer(request)) == Some(true), 401)?;
        ("/app/hook/", WRITE_KEY)
    } else {
        account.authorize(bearer(request))?;
        ("/repos/acme/shop/hooks/7/", bearer(request))
    };

    let route = request.route.replacen(hook, "", 1);
    let summary = |attempt: &Attempt| {
        json!({
            "id": attempt.id, "guid": attempt.event_id,
            "delivered_at": time(attempt.at_ms / 1000 * 1000),
            "redelivery": attempt.is_resend, "event": "issues", "action": attempt.body["action"],
            "repository_id": 5, "installation_id": attempt.body["installation"]["id"],
        })
    };

    if let Some(id) = id_in(&route, "POST deliveries/*/attempts") {
        account.resend(key, account.attempt(id)?)?;
        return Ok(reply(202, "{}"));
    }
    if let Some(id) = id_in(&route, "GET deliveries/*") {
        let attempt = account.attempt(id)?;
        let headers = json!({ "X-GitHub-Delivery": attempt.event_id, "X-GitHub-Event": "issues" });
        let mut detail = summary(&attempt);
        detail["request"] = json!({ "headers": headers, "payload": attempt.body });
        return Ok(reply(200, detail));
    }

    require(route == "GET deliveries", 404)?;
    let len = account.page_len(request.parameter("per_page"), 100)?;
    let page = page_after(account.attempts(ALL_TIME), request.parameter("cursor"), len)?;
    let mut answer = reply(200, page.render(summary));
    if let Some(cursor) = page.cursor() {
        let next = link(account, request, "cursor", cursor);
        answer = with_header(answer, "link", format!("<{next}>; rel=\"next\""));
    }
    Ok(answer)
}

/// Checks a JWT. Returns `None` if it is malformed or wrongly signed.
fn is_app_token(token: &str) -> Option<bool> {
    let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).ok();
    let parse = |part: &str| serde_json::from_slice::<Value>(&decode(part)?).ok();

    let (signed, signature) = token.rsplit_once('.')?;
    let der = PrivateKeyDer::from_pem_slice(APP_KEY.as_bytes()).unwrap();
    let pair = RsaKeyPair::from_pkcs8(der.secret_der()).unwrap();
    UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public())
        .verify(signed.as_bytes(), &decode(signature)?)
        .ok()?;

    let (header, claims) = signed.split_once('.')?;
    let claims = parse(claims)?;
    Some(
        parse(header)?["alg"] == "RS256"
            && claims["iss"] == "42"
            && claims["iat"].as_i64()? <= now()
            && (now()..=now() + 600).contains(&claims["exp"].as_i64()?),
    )
}

pub(super) fn gitlab(account: &mut Account, request: &TlsRequest) -> ApiResult {
    let key = request.header("private-token");
    account.authorize(key)?;
    let route = request.route.replacen("/api/v4/projects/5/hooks/7/", "", 1);
    if let Some(id) = id_in(&route, "POST events/*/resend") {
        let mut attempt = account.attempt(id)?;
        attempt.body = logged_by_gitlab(&attempt);
        let status = account.resend(key, attempt)?;
        return Ok(reply(201, json!({ "response_status": status })));
    }

    require(route == "GET events", 404)?;
    let len = account.page_len(request.parameter("per_page"), 20)?;
    let page = numbered_page(account.attempts(ALL_TIME), request, len)?;
    let items = page.render(|attempt| {
        json!({
            "id": attempt.id, "url": ENDPOINT, "created_at": time(attempt.at_ms),
            "request_data": logged_by_gitlab(attempt),
            "request_headers": {
                "Idempotency-Key": attempt.event_id, "X-Gitlab-Event": gitlab_event(attempt),
                "X-Gitlab-Token": "[REDACTED]",
            },
        })
    });
    Ok(reply(200, items))
}

/// Redacts a payload, or drops it. The size limit is far below the real one.
fn logged_by_gitlab(attempt: &Attempt) -> Value {
    let mut body = attempt.body.clone();
    if let Some(email) = body.pointer_mut("/user/email") {
        *email = json!("[REDACTED]");
    }
    if body.to_string().len() > 1000 {
        json!({ "oversize": true })
    } else {
        body
    }
}

/// A token expires after two requests. A resend is accepted and never delivered.
pub(super) fn paypal(account: &mut Account, request: &TlsRequest) -> ApiResult {
    let token = |number: usize| format!("fake-access-token-{number}");
    if request.route == "POST /v1/oauth2/token" {
        let login = id_in(request.header("authorization"), "Basic *")
            .and_then(|login| BASE64_STANDARD.decode(login).ok())
            .unwrap_or_default();
        account.authorize(&String::from_utf8_lossy(&login))?;
        require(request.body == b"grant_type=client_credentials", 400)?;
        account.tokens_issued += 1;
        account.token_uses_left = 2;
        let body = json!({ "access_token": token(account.tokens_issued), "token_type": "Bearer" });
        return Ok(reply(200, body));
    }

    let has_valid_token =
        bearer(request) == token(account.tokens_issued) && account.token_uses_left > 0;
    require(has_valid_token, 401)?;
    account.token_uses_left -= 1;

    let route = request.route.trim_end_matches('/');
    if let Some(id) = id_in(route, "POST /v1/notifications/webhooks-events/*/resend") {
        require(json_body(request)?["webhook_ids"] == json!(["WH-7"]), 400)?;
        let event = account.event(id)?;
        account.resends += 1;
        return Ok(reply(202, event.body));
    }

    require(route == "GET /v1/notifications/webhooks-events", 404)?;
    let has_milliseconds = request.query.values().any(|value| value.contains('.'));
    require(!has_milliseconds, 400)?;
    let list = account.events(window(request, "start_time", "end_time")?);
    let len = account.page_len(request.parameter("page_size"), 100)?;
    let page = page_after(list, None, len)?;

    let mut links = vec![json!({ "rel": "previous", "href": account.url })];
    if page.has_more
        && let Some(last) = page.items.last()
    {
        // The end is inclusive, so the next page repeats this event.
        let next = link(account, request, "end_time", time(last.at_ms)).replace('?', "/?");
        links.push(json!({ "rel": "next", "href": next }));
    }
    let body = json!({ "events": page.bodies(), "count": page.items.len(), "links": links });
    Ok(reply(200, body))
}

pub(super) fn paddle(account: &mut Account, request: &TlsRequest) -> ApiResult {
    account.authorize(bearer(request))?;
    if let Some(id) = id_in(&request.route, "POST /notifications/*/replay") {
        let attempt = account.attempt(id)?;
        require(!attempt.is_resend, 400)?;
        account.resend(bearer(request), attempt)?;
        return Ok(reply(202, r#"{"data":{"notification_id":"ntf_new"}}"#));
    }

    let window = window(request, "from", "to")?;
    let after = request.parameter("after");
    let len = account.page_len(request.parameter("per_page"), 200)?;
    let (data, page) = if request.route == "GET /events" {
        let page = page_after(account.events(window), after, len)?;
        (page.bodies(), page)
    } else {
        require(request.route == "GET /notifications", 404)?;
        require(
            request.parameter("notification_setting_id") == Some("ntfset_7"),
            400,
        )?;
        let page = page_after(account.attempts(window), after, len)?;
        let data = page.render(|attempt| {
            let origin = if attempt.is_resend { "replay" } else { "event" };
            json!({
                "id": attempt.id.to_string(), "type": attempt.body["event_type"], "origin": origin,
                "occurred_at": time(attempt.at_ms), "payload": attempt.body,
            })
        });
        (data, page)
    };

    // The last page also has a link.
    let next = link(account, request, "after", page.cursor().unwrap_or_default());
    let meta = json!({ "pagination": { "next": next, "has_more": page.has_more } });
    Ok(reply(200, json!({ "data": data, "meta": meta })))
}

/// An event whose body is null is archived.
pub(super) fn polar(account: &mut Account, request: &TlsRequest) -> ApiResult {
    account.authorize(bearer(request))?;
    if let Some(id) = id_in(&request.route, "POST /v1/webhooks/events/*/redeliver") {
        account.resend(bearer(request), account.event(id)?)?;
        return Ok(reply(202, "null"));
    }

    require(request.route == "GET /v1/webhooks/deliveries", 404)?;
    require(request.parameter("endpoint_id") == Some("endpoint-7"), 422)?;
    let after = parse_time(request.parameter("start_timestamp"))?;
    let before = request
        .parameter("end_timestamp")
        .map_or(Ok(i64::MAX), |end| parse_time(Some(end)))?;
    let list = account.attempts(after + 1..=before - 1);
    let len = account.page_len(request.parameter("limit"), 100)?;
    let pagination = json!({ "total_count": list.len(), "max_page": list.len().div_ceil(len) });

    let items = numbered_page(list, request, len)?.render(|attempt| {
        let payload = if attempt.body.is_object() {
            Some(attempt.body.to_string())
        } else {
            None
        };
        let first = account.event(&attempt.event_id).unwrap();
        json!({
            "id": attempt.id.to_string(), "created_at": time(attempt.at_ms),
            "webhook_event": {
                "id": attempt.event_id, "created_at": time(first.at_ms), "type": "order.updated",
                "is_archived": payload.is_none(), "skipped": false, "payload": payload,
            },
        })
    });
    Ok(reply(
        200,
        json!({ "items": items, "pagination": pagination }),
    ))
}

pub(super) fn square(account: &mut Account, request: &TlsRequest) -> ApiResult {
    account.authorize(bearer(request))?;
    require(request.route == "POST /v2/events", 404)?;
    let search = json_body(request)?;
    let bound = |name: &str| parse_time(search["query"]["filter"]["created_at"][name].as_str());

    let mut list = account.events(bound("start_at")?..=bound("end_at")?);
    if search["query"]["sort"]["order"] != "DESC" {
        list.reverse();
    }
    let len = account.page_len(search.get("limit").map(Value::to_string).as_deref(), 100)?;
    let page = page_after(list, search["cursor"].as_str(), len)?;

    let mut body = json!({});
    if !page.items.is_empty() {
        body["events"] = page.bodies();
        body["cursor"] = json!(page.cursor().unwrap_or_default());
    }
    Ok(reply(200, body))
}

pub(super) fn gocardless(account: &mut Account, request: &TlsRequest) -> ApiResult {
    account.authorize(bearer(request))?;
    require(request.header("gocardless-version") == "2015-07-06", 400)?;
    if let Some(id) = id_in(&request.route, "POST /webhooks/*/actions/retry") {
        require(request.header("content-type") == "application/json", 415)?;
        account.resend(bearer(request), account.attempt(id)?)?;
        return Ok(reply(200, json!({ "webhooks": { "id": id } })));
    }

    let window = window(request, "created_at[gte]", "created_at[lte]")?;
    let len = account.page_len(request.parameter("limit"), 500)?;
    let (mut body, page) = if request.route == "GET /events" {
        let page = page_after(account.events(window), request.parameter("after"), len)?;
        (json!({ "events": page.bodies() }), page)
    } else {
        require(request.route == "GET /webhooks", 404)?;
        let page = page_after(account.attempts(window), request.parameter("after"), len)?;
        let mut webhooks = Vec::new();
        for attempt in &page.items {
            let at = time(attempt.at_ms);
            let sent = json!({ "events": [attempt.body] }).to_string();
            // The list cannot be filtered by endpoint.
            for (id, url) in [
                (format!("other{}", attempt.id), "http://test/other"),
                (attempt.id.to_string(), ENDPOINT),
            ] {
                webhooks
                    .push(json!({ "id": id, "url": url, "created_at": at, "request_body": sent }));
            }
        }
        (json!({ "webhooks": webhooks }), page)
    };
    body["meta"] = json!({ "cursors": { "after": page.cursor() } });
    Ok(reply(200, body))
}
