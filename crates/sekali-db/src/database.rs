//! The address of a database: parses it, and shows it without its password. Nothing here connects.

use std::fmt;
use std::path::PathBuf;

use sqlx::ConnectOptions as _;

use crate::error::Result;

/// A database, as it is named in the configuration.
#[derive(Clone, PartialEq, Eq)]
pub enum Database {
    /// The path of a SQLite file.
    Sqlite(PathBuf),
    /// The URL of a PostgreSQL database.
    Postgres(String),
    /// The URL of a MySQL or MariaDB database.
    MySql(String),
}

impl Database {
    /// Parses a database URL. The error shows the accepted forms.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once(':').unwrap_or(("", url));
        match scheme {
            // SQLAlchemy names its driver, as in `postgresql+psycopg://`.
            // The application and Sekali can then share one variable.
            _ if let Some((server @ ("postgresql" | "mysql" | "mariadb"), _)) =
                scheme.split_once('+') =>
            {
                Self::parse(&format!("{server}:{rest}"))
            }
            // Rails names its adapter, and may add options to a file's path.
            "mysql2" | "trilogy" => Self::parse(&format!("mysql:{rest}")),
            "postgis" => Self::parse(&format!("postgres:{rest}")),
            "sqlite3" => {
                let path = rest.split_once('?').map_or(rest, |(path, _)| path);
                Self::parse(&format!("sqlite:{path}"))
            }
            "sqlite" => {
                let path = rest.trim_prefix("//");
                match path {
                    "" => {
                        Err("the file path is missing; write it like sqlite:sekali.db".to_owned())
                    }
                    path => Ok(Self::Sqlite(path.into())),
                }
            }
            "postgres" | "postgresql" => Ok(Self::Postgres(url.to_owned())),
            "mysql" | "mariadb" => Ok(Self::MySql(url.to_owned())),
            _ => Err("write it like sqlite:sekali.db, postgres://user@host/name \
                 or mysql://user@host/name"
                .to_owned()),
        }
    }

    /// Returns whether the address is one of Neon's, whose databases sleep while they get no query.
    pub fn is_at_neon(&self) -> bool {
        let Self::Postgres(url) = self else {
            return false;
        };
        url.parse()
            .is_ok_and(|options: sqlx::postgres::PgConnectOptions| {
                let host = options.get_host().to_ascii_lowercase();
                host.trim_end_matches('.').ends_with(".neon.tech")
            })
    }

    /// Lists the URL's parameters with which libpq makes demands on a server.
    /// The driver skips them.
    pub fn unenforced_demands(&self) -> Vec<&str> {
        let (Self::Postgres(url) | Self::MySql(url)) = self else {
            return Vec::new();
        };
        let query = url.split_once('?').map_or("", |(_, query)| query);
        let parameters = query.split('&').filter_map(|pair| pair.split_once('='));
        let is_demand = |parameter: &(&str, &str)| match *parameter {
            ("require_auth" | "requirepeer", _) | ("gssencmode", "require") => true,
            ("target_session_attrs", value) => value != "any",
            _ => false,
        };
        parameters.filter(is_demand).map(|(key, _)| key).collect()
    }
}

/// Uses the connection options of an application's existing pool.
/// The store opens its own connections.
impl From<&sqlx::PgPool> for Database {
    fn from(pool: &sqlx::PgPool) -> Self {
        Self::Postgres(pool.connect_options().to_url_lossy().into())
    }
}

/// Uses the connection options of an application's existing pool.
/// The store opens its own connections.
impl From<&sqlx::MySqlPool> for Database {
    fn from(pool: &sqlx::MySqlPool) -> Self {
        Self::MySql(pool.connect_options().to_url_lossy().into())
    }
}

/// Shows where the database is, without a password.
impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = match self {
            Self::Sqlite(path) => return write!(f, "{}", path.display()),
            Self::Postgres(url) | Self::MySql(url) => url,
        };

        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        if query.contains('@') && !url.contains('@') {
            // The question mark may be part of a password.
            return write!(f, "{}://…", url.split(':').next().unwrap_or_default());
        }
        match (url.split_once("://"), url.rsplit_once('@')) {
            (Some((scheme, _)), Some((_, address))) => write!(f, "{scheme}://{address}"),
            _ => f.write_str(url),
        }
    }
}

// A URL may hold a password.
impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Database({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_makes_an_address_one_of_neon() {
        for (url, is_at_neon) in [
            (
                "postgres://me:fake@ep-a.eu-central-1.aws.neon.tech/shop",
                true,
            ),
            (
                "postgresql://EP-A-pooler.azure.NEON.tech:5432/shop?sslmode=require",
                true,
            ),
            ("postgres:///shop?host=ep-a.aws.neon.tech", true),
            ("postgres://me:a.neon.tech@localhost/a.neon.tech", false),
            ("postgres://db.neon.tech.example.com/shop", false),
            ("postgres://db.notneon.tech/shop", false),
            ("sqlite:a.neon.tech", false),
        ] {
            assert_eq!(
                Database::parse(url).unwrap().is_at_neon(),
                is_at_neon,
                "{url}"
            );
        }
    }

    #[test]
    fn databases_are_read_and_shown_without_their_password() {
        for (url, shown) in [
            ("sqlite:a/b.db", "a/b.db"),
            ("sqlite:///tmp/b.db", "/tmp/b.db"),
            (
                "postgres://me:fake@h:1/name?sslmode=require",
                "postgres://h:1/name",
            ),
            ("postgresql://h/name", "postgresql://h/name"),
            ("mysql://me:f@ke@h/name", "mysql://h/name"),
            ("postgres://me:fake?x@h/name", "postgres://…"),
            ("mariadb://h/name", "mariadb://h/name"),
            ("mysql2://me:fake@h/name", "mysql://h/name"),
            ("trilogy://h/name", "mysql://h/name"),
            ("postgis://h/name", "postgres://h/name"),
            ("sqlite3:db/a.sqlite3?timeout=5000", "db/a.sqlite3"),
        ] {
            let database = Database::parse(url).unwrap();
            assert_eq!(database.to_string(), shown);
            assert!(!format!("{database:?}").contains("fake"));
        }
        for url in ["", "sqlite:", "oracle://h", "sekali.db"] {
            assert!(Database::parse(url).is_err(), "{url}");
        }
    }
}
