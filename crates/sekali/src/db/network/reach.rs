//! The first connection: a database that is starting, or not there yet, is waited for, with a bound and with words.

use std::time::Duration;

use sqlx::Connection;
use tokio::time::{Instant, sleep, timeout_at};

use super::driver::{Driver, Options};
use super::tls;
use crate::db::Database;
use crate::model::error::DbError;
use crate::model::error::{Error, Result, StepContext as _, chain, seconds};
use crate::model::warning::{Warning, WarningCode};

/// How long one try may take.
const TRY_WITHIN: Duration = Duration::from_secs(5);
/// How long it rests between two tries.
const REST: Duration = Duration::from_millis(250);
const PLUGIN_NOT_LOADED: u16 = 1524;

/// A connection, the options that it was made from, and the risks that were found.
pub(super) struct Reached<DB: Driver> {
    pub(super) db: DB::Connection,
    pub(super) options: Options<DB>,
    pub(super) warnings: Vec<Warning>,
}

/// Connects, and waits for a database that cannot be reached yet for at most `within`.
///
/// What waiting cannot mend, such as a wrong password or a database that does not exist, is an error at once.
pub(super) async fn reach<DB: Driver>(
    url: &str,
    reading: &'static str,
    database: &Database,
    within: Duration,
) -> Result<Reached<DB>> {
    let (url, warnings) = tls::normalize(url, database)
        .map_err(|problem| sqlx::Error::Configuration(problem.into()).into())
        .step(reading)?;
    let options = DB::read_url(&url).map_err(DbError::Network).step(reading)?;
    let end = Instant::now() + within;
    let mut has_spoken = false;
    loop {
        let connected = timeout_at(
            Instant::now() + TRY_WITHIN,
            connect::<DB>(options.clone(), warnings.clone()),
        );
        let error = match connected.await {
            Ok(Ok(reached)) => return Ok(reached),
            Ok(Err(error)) if tls::is_handshake_error(&error) => {
                let problem = format!(
                    "TLS with the database {database} failed: {error}. In the URL, sslrootcert=FILE names a private authority, \
                     sslmode=require skips the check of the certificate, and sslmode=disable turns TLS off"
                );
                return Err(Error::Unreachable { problem });
            }
            Ok(Err(error)) if !may_pass::<DB>(&error) => {
                // MySQL picks a login method at random for an unknown user, also one that it has switched off.
                let step = if mysql_number(&error) == Some(PLUGIN_NOT_LOADED) {
                    "connect to the database, which denied the login (the user is unknown, or needs caching_sha2_password)"
                } else {
                    "connect to the database"
                };
                return Err(DbError::Network(error)).step(step);
            }
            Ok(Err(error)) => DbError::Network(error),
            Err(_) => DbError::TooSlow(TRY_WITHIN),
        };
        if Instant::now() + REST >= end {
            let problem = if within.is_zero() {
                format!(
                    "the database {database} cannot be reached: {}",
                    chain(&error)
                )
            } else {
                format!(
                    "the database {database} could not be reached within {}: {}",
                    seconds(within),
                    chain(&error)
                )
            };
            return Err(Error::Unreachable { problem });
        }
        if !has_spoken {
            has_spoken = true;
            tracing::warn!(%database, error = chain(&error), within = seconds(within), "waiting for the database");
        }
        sleep(REST).await;
    }
}

/// Connects once, and once more with or without TLS if the mode leaves that choice to the client.
pub(super) async fn connect<DB: Driver>(
    options: Options<DB>,
    mut warnings: Vec<Warning>,
) -> sqlx::Result<Reached<DB>> {
    let error = match DB::Connection::connect_with(&options).await {
        Ok(db) => {
            return Ok(Reached {
                db,
                options,
                warnings,
            });
        }
        Err(error) => error,
    };
    let Some(fallback) = DB::tls_fallback(options.clone(), &error) else {
        return Err(error);
    };
    match DB::Connection::connect_with(&fallback).await {
        Ok(db) => {
            if tls::is_handshake_error(&error) {
                let message = format!(
                    "the connection to the database is not encrypted, because TLS failed ({error}); replace the server's \
                     certificate, or write sslmode=disable"
                );
                warnings.push(Warning::new(WarningCode::DatabaseTls, message));
            }
            Ok(Reached {
                db,
                options,
                warnings,
            })
        }
        // The server refuses this way, too. The first error is about the way that the user preferred.
        Err(second) if tls::is_refusal(&second) => Err(error),
        Err(second) => Err(second),
    }
}

/// Tells whether the same may go well a moment later.
fn may_pass<DB: Driver>(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(_) | sqlx::Error::PoolTimedOut => true,
        sqlx::Error::Database(said) => {
            DB::may_be_starting(&said.code().unwrap_or_default(), mysql_number(error))
        }
        _ => false,
    }
}

fn mysql_number(error: &sqlx::Error) -> Option<u16> {
    let error: &sqlx::mysql::MySqlDatabaseError = error.as_database_error()?.try_downcast_ref()?;
    Some(error.number())
}
