//! The TLS parameters of a database URL.
//!
//! URLs are copied from consoles and from other clients, each with its own parameter names. The
//! driver knows one set per database and ignores the rest. This module translates the modes, and
//! warns about parameters that have no effect.

use sekali_model::warning::{Warning, WarningCode};

use crate::database::Database;

/// Each mode's name in PostgreSQL and in MySQL. The last two check the certificate.
const MODES: [[&str; 2]; 6] = [
    ["disable", "disabled"],
    ["prefer", "preferred"],
    ["allow", "preferred"],
    ["require", "required"],
    ["verify-ca", "verify_ca"],
    ["verify-full", "verify_identity"],
];

/// Rewrites a URL with the parameter names and values that the driver knows.
pub(super) fn normalize(url: &str, database: &Database) -> Result<(String, Vec<Warning>), String> {
    let Some((address, query)) = url.split_once('?') else {
        return Ok((url.to_owned(), Vec::new()));
    };

    // The index of this database's names in `MODES`.
    let dialect = usize::from(matches!(database, Database::MySql(_)));
    let strictest = MODES[MODES.len() - 1][dialect];

    let mut parameters = Vec::new();
    let mut ineffective = Vec::new();
    let mut mode = None;
    for parameter in query.split('&') {
        let (key, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        match key {
            "sslmode" | "ssl-mode" => mode = Some(translate(value, dialect)?),
            // libpq's word for the public authorities, which the driver always trusts.
            "sslrootcert" if value == "system" => ineffective.push(key),
            "sslrootcert" | "ssl-root-cert" | "sslca" | "ssl-ca" => {
                parameters.push(format!("ssl-ca={value}"));
                ineffective.push(key);
            }
            "sslcert" | "ssl-cert" | "sslkey" | "ssl-key" => parameters.push(parameter.to_owned()),
            _ if asks_for_tls(key, value) => ineffective.push(key),
            _ => parameters.push(parameter.to_owned()),
        }
    }

    // If the certificate is checked, the other TLS parameters promise nothing that is missing.
    if mode.is_some_and(|mode| mode.starts_with("verify")) {
        ineffective.clear();
    }
    parameters.extend(mode.map(|mode| format!("sslmode={mode}")));

    let warnings = ineffective.into_iter().map(|key| {
        let message = format!(
            "{key} in the database URL has no effect, and the server's certificate is not \
             checked; write sslmode={strictest}"
        );
        Warning::new(WarningCode::DatabaseTls, message)
    });
    Ok((
        format!("{address}?{}", parameters.join("&")),
        warnings.collect(),
    ))
}

/// Translates a TLS mode of either database into this database's name for it.
fn translate(word: &str, dialect: usize) -> Result<&'static str, String> {
    let plain = |word: &str| word.to_ascii_lowercase().replace('_', "-");
    MODES
        .iter()
        .find(|mode| mode.iter().any(|known| plain(known) == plain(word)))
        .map(|mode| mode[dialect])
        .ok_or_else(|| {
            let mut known = MODES.map(|mode| mode[dialect]).to_vec();
            known.dedup();
            format!(
                "sslmode={word} is unknown; write one of {}",
                known.join(", ")
            )
        })
}

/// Recognises other clients' parameters, such as `ssl=true`, `useSSL=true` and `sslaccept=strict`.
fn asks_for_tls(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let is_about_tls = key.contains("ssl") || key.contains("tls") || key == "channel_binding";
    is_about_tls
        && !["false", "0", "disable", "disabled"].contains(&value.to_ascii_lowercase().as_str())
}

/// Returns whether connecting failed in the TLS handshake. rustls reports most of its errors as
/// invalid data.
pub(super) fn is_handshake_error(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Tls(_) => true,
        sqlx::Error::Io(error) => error.kind() == std::io::ErrorKind::InvalidData,
        _ => false,
    }
}

/// Returns whether switching TLS on or off may fix an error: the handshake failed, or `pg_hba.conf`
/// has no line for this kind of connection.
pub(super) fn is_refusal(error: &sqlx::Error) -> bool {
    is_handshake_error(error)
        || error
            .as_database_error()
            .and_then(|error| error.code())
            .is_some_and(|code| code == "28000")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Result<(String, Vec<Warning>), String> {
        normalize(url, &Database::parse(url).unwrap())
    }

    #[test]
    fn each_database_understands_the_words_of_the_other() {
        for (url, normalized) in [
            (
                "mysql://h/a?sslmode=require&charset=utf8mb4",
                "mysql://h/a?charset=utf8mb4&sslmode=required",
            ),
            (
                "mysql://h/a?sslmode=verify-full&sslrootcert=a.pem",
                "mysql://h/a?ssl-ca=a.pem&sslmode=verify_identity",
            ),
            (
                "postgres://h/a?ssl-mode=PREFERRED",
                "postgres://h/a?sslmode=prefer",
            ),
            (
                "postgres://h/a?sslmode=verify-full&sslrootcert=system",
                "postgres://h/a?sslmode=verify-full",
            ),
        ] {
            assert_eq!(read(url), Ok((normalized.to_owned(), Vec::new())));
        }
        assert!(
            read("mysql://h/a?sslmode=on")
                .unwrap_err()
                .contains("disabled, preferred, required")
        );
    }

    #[test]
    fn a_parameter_that_protects_nothing_is_named() {
        for (url, key) in [
            ("mysql://h/a?sslaccept=strict", "sslaccept"),
            ("mysql://h/a?sslMode=REQUIRED", "sslMode"),
            (
                "postgres://h/a?sslmode=require&sslrootcert=a.pem",
                "sslrootcert",
            ),
            (
                "postgres://h/a?sslmode=require&channel_binding=require",
                "channel_binding",
            ),
        ] {
            assert!(read(url).unwrap().1[0].message.starts_with(key), "{url}");
        }
    }
}
