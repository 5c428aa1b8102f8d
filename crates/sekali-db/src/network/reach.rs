//! Opens connections. At start-up, waits a limited time for a database that is not reachable yet.

use std::time::Duration;

use sekali_model::error::{chain, seconds};
use sekali_model::timings::Timeout;
use sqlx::Connection;
use tokio::time::{Instant, sleep, timeout_at};

use super::driver::{Driver, DriverOptions};
use super::tls;
use crate::database::Database;
use crate::error::{DbError, Error, Result, StepContext as _};

/// The timeout of one connection attempt.
const CONNECT_TIMEOUT: Timeout = Timeout::seconds(5);
/// The delay between connection attempts.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// MySQL's error number for an authentication plugin that is not loaded.
const PLUGIN_NOT_LOADED: u16 = 1524;

/// A connection, the options that it was made from, and the risks that were found.
pub(crate) struct CheckedConnection<DB: Driver> {
    pub(crate) db: DB::Connection,
    pub(super) options: DriverOptions<DB>,
}

/// Connects, and waits for a database that cannot be reached yet for at most `within`.
///
/// A permanent error, such as a wrong password or a missing database, is returned immediately.
pub(crate) async fn reach<DB: Driver>(
    url: &str,
    parse_step: &'static str,
    database: &Database,
    within: Duration,
) -> Result<CheckedConnection<DB>> {
    let url = tls::normalize(url, database)
        .map_err(|problem| sqlx::Error::Configuration(problem.into()).into())
        .step(parse_step)?;
    let options = DB::read_url(&url)
        .map_err(DbError::Network)
        .step(parse_step)?;

    let deadline = Instant::now() + within;
    let mut has_logged = false;
    loop {
        let attempt = timeout_at(
            Instant::now() + CONNECT_TIMEOUT.get(),
            connect::<DB>(options.clone()),
        );
        let error = match attempt.await {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(error)) if tls::is_handshake_error(&error) => {
                let problem = format!(
                    "TLS with the database {database} failed: {error}. In the URL, sslrootcert=FILE names a private authority, \
                     sslmode=require without it skips the check of the certificate, and sslmode=disable turns TLS off"
                );
                return Err(Error::Unreachable { problem });
            }
            Ok(Err(error)) if !is_transient::<DB>(&error) => {
                // For an unknown user, MySQL picks an authentication plugin at random, even a
                // disabled one.
                let step = if mysql_number(&error) == Some(PLUGIN_NOT_LOADED) {
                    "connect to the database, which denied the login (the user is unknown, or needs caching_sha2_password)"
                } else {
                    "connect to the database"
                };
                return Err(DbError::Network(error)).step(step);
            }
            Ok(Err(error)) => DbError::Network(error),
            Err(_) => DbError::TooSlow(CONNECT_TIMEOUT.get()),
        };

        if Instant::now() + RETRY_DELAY >= deadline {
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

        if !has_logged {
            has_logged = true;
            tracing::warn!(
                event = "store.unreachable",
                %database,
                error = chain(&error),
                within = seconds(within),
                "waiting for the database"
            );
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Connects. If that fails and `sslmode` leaves the choice to the client, tries once more with TLS
/// switched on or off.
pub(super) async fn connect<DB: Driver>(
    options: DriverOptions<DB>,
) -> sqlx::Result<CheckedConnection<DB>> {
    let error = match DB::Connection::connect_with(&options).await {
        Ok(db) => {
            return Ok(CheckedConnection { db, options });
        }
        Err(error) => error,
    };

    let Some(fallback) = DB::tls_fallback(options.clone(), &error) else {
        return Err(error);
    };
    match DB::Connection::connect_with(&fallback).await {
        Ok(db) => Ok(CheckedConnection { db, options }),
        // The server refuses the fallback too.
        // Report the error for the mode that the user preferred.
        Err(second) if tls::is_refusal(&second) => Err(error),
        Err(second) => Err(second),
    }
}

/// Returns whether connecting may succeed a moment later.
fn is_transient<DB: Driver>(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(_) | sqlx::Error::PoolTimedOut => true,
        sqlx::Error::Database(refusal) => {
            DB::may_be_starting(&refusal.code().unwrap_or_default(), mysql_number(error))
        }
        _ => false,
    }
}

fn mysql_number(error: &sqlx::Error) -> Option<u16> {
    let error: &sqlx::mysql::MySqlDatabaseError = error.as_database_error()?.try_downcast_ref()?;
    Some(error.number())
}
