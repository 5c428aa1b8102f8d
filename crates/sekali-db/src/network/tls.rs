//! The TLS parameters of a database URL.
//!
//! URLs are copied from consoles and from other clients, each with its own parameter names. The
//! driver knows one set per database and ignores the rest. This module translates what it can, and
//! refuses the rest, so that no connection is less protected than its URL says.

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::database::Database;

/// How a connection is protected, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TlsMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Each mode with its names in PostgreSQL and in MySQL, in the order of [`TlsMode`].
const MODES: [(TlsMode, [&str; 2]); 6] = [
    (TlsMode::Disable, ["disable", "disabled"]),
    (TlsMode::Allow, ["allow", "preferred"]),
    (TlsMode::Prefer, ["prefer", "preferred"]),
    (TlsMode::Require, ["require", "required"]),
    (TlsMode::VerifyCa, ["verify-ca", "verify_ca"]),
    (TlsMode::VerifyFull, ["verify-full", "verify_identity"]),
];

impl TlsMode {
    /// Reads a mode by its name in either database.
    fn parse(word: &str, database: &Database) -> Result<Self, String> {
        let plain = |word: &str| word.to_ascii_lowercase().replace('_', "-");
        let is_named = |names: &[&str; 2]| names.iter().any(|name| plain(name) == plain(word));
        let found = MODES.iter().rfind(|(_, names)| is_named(names));
        found.map(|(mode, _)| *mode).ok_or_else(|| {
            let mut known = MODES.map(|(mode, _)| mode.name(database)).to_vec();
            known.dedup();
            format!(
                "sslmode={word} is unknown; write one of {}",
                known.join(", ")
            )
        })
    }

    fn name(self, database: &Database) -> &'static str {
        let (_, [postgres, mysql]) = MODES[self as usize];
        match database {
            Database::MySql(_) => mysql,
            Database::Postgres(_) | Database::Sqlite(_) => postgres,
        }
    }

    /// Returns the mode of a URL that names none. For PostgreSQL, the driver reads `PGSSLMODE`.
    fn default_of(database: &Database) -> Self {
        let Database::Postgres(_) = database else {
            return Self::Prefer;
        };
        match PgConnectOptions::new_without_pgpass().get_ssl_mode() {
            PgSslMode::Disable => Self::Disable,
            PgSslMode::Allow => Self::Allow,
            PgSslMode::Prefer => Self::Prefer,
            PgSslMode::Require => Self::Require,
            PgSslMode::VerifyCa => Self::VerifyCa,
            PgSslMode::VerifyFull => Self::VerifyFull,
        }
    }
}

/// Rewrites a URL with the parameter names and values that the driver knows.
///
/// The mode is the strictest that any parameter needs.
///
/// The driver cannot be told to forget the public authorities, so `sslrootcert` only adds to them.
/// With `verify-ca`, any public certificate would then pass. So that parameter means `verify-full`,
/// unless the URL asks for `verify-ca`.
pub(crate) fn normalize(url: &str, database: &Database) -> Result<String, String> {
    let Some((address, query)) = url.split_once('?') else {
        return Ok(url.to_owned());
    };
    let strictest = TlsMode::VerifyFull.name(database);

    let mut parameters = Vec::new();
    let mut written = None;
    // The parameters that work only with TLS, each with the weakest mode that it needs.
    let mut needs = Vec::new();
    for parameter in query.split('&') {
        let (key, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        match (key, &*value.to_ascii_lowercase()) {
            ("sslmode" | "ssl-mode", _) => written = Some(TlsMode::parse(value, database)?),
            ("ssl", "true" | "1" | "require") => needs.push((key, TlsMode::Require)),
            // The driver has no channel binding, but Neon puts it into every URL. A checked
            // certificate protects against the same attack.
            ("channel_binding", "require") => needs.push((key, TlsMode::VerifyCa)),
            ("channel_binding", "prefer") => {}
            // libpq's word for the public authorities.
            ("sslrootcert", "system") => needs.push((key, TlsMode::VerifyFull)),
            ("sslrootcert" | "ssl-root-cert" | "sslca" | "ssl-ca", _) => {
                parameters.push(format!("ssl-ca={value}"));
                needs.push((key, TlsMode::VerifyCa));
            }
            ("sslcert" | "ssl-cert" | "sslkey" | "ssl-key", _) => {
                parameters.push(parameter.to_owned());
                needs.push((key, TlsMode::Require));
            }
            // A protection that is switched off asks for nothing.
            (_, "false" | "0" | "disable" | "disabled") if is_about_tls(key) => {}
            _ if is_about_tls(key) => {
                return Err(format!(
                    "Sekali would ignore the URL's TLS parameter {key}; remove it, and write \
                     sslmode={strictest}. For a private authority, add sslrootcert=FILE"
                ));
            }
            _ => parameters.push(parameter.to_owned()),
        }
    }

    if let (Some(TlsMode::Disable), Some((key, _))) = (written, needs.first()) {
        return Err(format!(
            "the URL's {key} needs TLS, but its sslmode turns TLS off; remove one of them"
        ));
    }
    let chosen = written.unwrap_or_else(|| TlsMode::default_of(database));
    let mode = match needs.iter().map(|(_, mode)| *mode).fold(chosen, Ord::max) {
        TlsMode::VerifyCa if chosen != TlsMode::VerifyCa => TlsMode::VerifyFull,
        mode => mode,
    };
    parameters.push(format!("sslmode={}", mode.name(database)));
    Ok(format!("{address}?{}", parameters.join("&")))
}

/// Recognises other clients' parameters, such as `useSSL`, `sslaccept` and
/// `verifyServerCertificate`.
fn is_about_tls(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let words = [
        "ssl",
        "tls",
        "certificate",
        "encrypt",
        "channel_binding",
        "channelbinding",
    ];
    words.iter().any(|word| key.contains(word))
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

    fn read(url: &str) -> Result<String, String> {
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
            assert_eq!(read(url), Ok(normalized.to_owned()));
        }
        assert!(
            read("mysql://h/a?sslmode=on")
                .unwrap_err()
                .contains("disabled, preferred, required")
        );
    }

    #[test]
    fn the_mode_is_the_strictest_that_a_parameter_needs() {
        for (url, mode) in [
            (
                "postgres://h/a?sslmode=require&sslrootcert=a.pem",
                "verify-full",
            ),
            ("postgres://h/a?sslrootcert=a.pem", "verify-full"),
            (
                "postgres://h/a?sslrootcert=a&sslmode=verify-ca",
                "verify-ca",
            ),
            ("postgres://h/a?sslrootcert=system", "verify-full"),
            ("postgres://h/a?ssl=true", "require"),
            ("postgres://h/a?ssl=true&sslmode=verify-full", "verify-full"),
            ("postgres://h/a?channel_binding=require", "verify-full"),
            ("mysql://h/a?ssl-ca=a.pem", "verify_identity"),
            ("mysql://h/a?ssl=True", "required"),
            ("mysql://h/a?useSSL=false", "preferred"),
        ] {
            let normalized = read(url).unwrap();
            assert!(
                normalized.ends_with(&format!("sslmode={mode}")),
                "{normalized}"
            );
        }
    }

    #[test]
    fn a_parameter_that_would_be_ignored_is_refused_by_its_name() {
        for (url, key) in [
            ("mysql://h/a?sslaccept=strict", "sslaccept"),
            ("mysql://h/a?sslMode=REQUIRED", "sslMode"),
            ("mysql://h/a?ssl={\"rejectUnauthorized\":true}", "ssl"),
            (
                "mysql://h/a?verifyServerCertificate=true",
                "verifyServerCertificate",
            ),
            ("postgres://h/a?sslmode=verify-full&sslcrl=a.crl", "sslcrl"),
            ("postgres://h/a?sslpassword=fake", "sslpassword"),
            (
                "postgres://h/a?sslmode=disable&sslrootcert=a.pem",
                "sslrootcert",
            ),
        ] {
            let problem = read(url).unwrap_err();
            assert!(
                problem.contains(key) && !problem.contains("fake"),
                "{problem}"
            );
        }
    }

    #[test]
    fn channel_binding_is_replaced_by_a_check_of_the_certificate() {
        let url = read("postgres://h/a?sslmode=require&channel_binding=require");
        assert_eq!(url.unwrap(), "postgres://h/a?sslmode=verify-full");
    }
}
