//! A Python application that records the runs of its handlers.

use std::process::Stdio;
use std::time::Duration;

use sekali_testkit::free_port;
use tempfile::TempDir;

use super::SECRET;
use crate::support::{Connection, Group, Language, Shop, eventually, within};

pub(super) const PATIENCE: Duration = Duration::from_mins(10);

pub(super) struct App {
    /// The effect and the destination that call it.
    pub(super) config: String,
    _process: Group,
    folder: TempDir,
}

impl App {
    pub(super) fn start(handlers: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let port = free_port();
        std::fs::write(folder.path().join("deployed"), handlers).unwrap();

        let mut python = Language::Python.interpreter(folder.path(), "");
        python
            .args(["-c", include_str!("../handlers/one_handler/app.py")])
            .env("PORT", port.to_string())
            .env("SEKALI_APP_SECRET", SECRET);
        let process = Group::start(python.stderr(Stdio::null()));
        eventually("the application listens", || {
            Connection::try_open(&format!("127.0.0.1:{port}")).is_ok()
        });

        let config = format!(
            "[[source.effect]]\nkind = 'message'\nto = 'app'\n[[destination]]\nid = 'app'\n\
             kind = 'app'\n url = 'http://127.0.0.1:{port}/'\nsecret = 'env:SECRET'\n"
        );
        Self {
            config,
            _process: process,
            folder,
        }
    }

    /// Lists the events that a handler has run for, sorted.
    pub(super) fn runs(&self, handler: &str) -> Vec<String> {
        let database = rusqlite::Connection::open(self.folder.path().join("app.db")).unwrap();
        let mut statement = database
            .prepare("select event from runs where handler = ? order by event")
            .unwrap();
        statement
            .query_map([handler], |row| row.get(0))
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }
}

/// Waits until the workers and the handlers are done.
pub(super) fn settle(shop: &Shop<'_>) {
    for table in ["webhook_inbox", "webhook_outbox"] {
        within(PATIENCE, table, || {
            std::thread::sleep(Duration::from_millis(100));
            shop.count(&format!(
                "{table} where processing_status in ('received', 'processing', 'failed')"
            )) == 0
        });
    }
}
