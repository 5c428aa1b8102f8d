//! Guesses the URL that the sender called before a proxy rewrote it.

use crate::request::{Request, split_authority};

/// A finding's code, its advice, and the URL that would confirm it.
type UrlVariant = (&'static str, &'static str, String);

const SCHEME: &str =
    "a proxy changes the URL scheme: set public_url, or add the proxy to trusted_proxies";
const HOST: &str =
    "a proxy changes the host name: set public_url, or add the proxy to trusted_proxies";
const PATH: &str = "a proxy changes the path: set the source's public_url";
const PORT: &str = "the port in the signed URL differs: set public_url";

/// Lists candidates for the original URL, the likeliest first.
pub(super) fn variants(request: &Request<'_>) -> Vec<UrlVariant> {
    let url = request.url;
    let (front, target) = split_authority(url);
    let mut all: Vec<UrlVariant> = Vec::new();

    let swapped = match front.strip_prefix("http://") {
        Some(authority) => format!("https://{authority}"),
        None => front.replacen("https://", "http://", 1),
    };
    all.push(("url_scheme", SCHEME, format!("{swapped}{target}")));

    for name in ["x-forwarded-host", "host"] {
        let value = request
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok());
        for scheme in ["https", "http"] {
            all.extend(value.map(|host| ("url_host", HOST, format!("{scheme}://{host}{target}"))));
        }
    }

    // A proxy that changes the port or the path may change the scheme too, so both schemes are
    // tried.
    for front in [front, &swapped] {
        let port_colon = front
            .rfind(':')
            .filter(|colon| !front[*colon..].starts_with("://"));
        if let Some(colon) = port_colon {
            all.push(("url_port", PORT, format!("{}{target}", &front[..colon])));
        } else {
            for port in [443, 80] {
                all.push(("url_port", PORT, format!("{front}:{port}{target}")));
            }
        }

        // The path with and without a trailing slash.
        let (path, query) = match target.split_once('?') {
            Some((path, query)) => (path, format!("?{query}")),
            None => (target, String::new()),
        };
        all.push((
            "url_path",
            PATH,
            format!("{front}{}/{query}", path.trim_end_matches('/')),
        ));
        all.push((
            "url_path",
            PATH,
            format!("{front}{}{query}", path.trim_end_matches('/')),
        ));

        let original = request
            .headers
            .get("x-original-uri")
            .or(request.headers.get("x-forwarded-uri"))
            .and_then(|value| value.to_str().ok());
        all.extend(original.map(|path| ("url_path", PATH, format!("{front}{path}"))));
    }

    all.retain(|(_, _, other)| other != url);
    all
}
