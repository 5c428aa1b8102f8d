//! A database with its owner and the roles of the guide.

use sekali_testkit::mysql::{self, Flavor};
use sekali_testkit::postgres;

use super::migrate;
use crate::support::eventually;

const POSTGRES: &str = include_str!("../../../../../docs/guide/grants-postgres.sql");
const MYSQL: &str = include_str!("../../../../../docs/guide/grants-mysql.sql");

/// A database whose tables were made by its owner, and the URLs of its roles.
pub(super) struct RoleDatabase {
    pub(super) kind: &'static str,
    pub(super) owner: String,
    pub(super) receiver: String,
    pub(super) keeper: String,
    pub(super) reader: String,
    /// The script of the guide, with the names of these roles.
    pub(super) grants: String,
}

impl RoleDatabase {
    pub(super) fn postgres() -> Self {
        let owner = postgres::server().database();
        migrate(&owner);

        // Roles are global to the server, so each test needs its own names.
        let name = format!("test{}", fastrand::u32(..));
        let grants = POSTGRES.replace("sekali_", &format!("{name}_"));
        // The views have the prefix, too.
        let grants = grants
            .replace(&format!("{name}_events"), "sekali_events")
            .replace(&format!("{name}_deliveries"), "sekali_deliveries");

        // Again, as after a later migration.
        postgres::query(&owner, &grants);
        postgres::query(&owner, &grants);
        let own = format!("grant select, insert, update, delete on orders to {name}_receiver");
        postgres::query(&owner, &own);

        let url = |role: &str| owner.replace("postgres@", &format!("{name}_{role}@"));
        Self {
            kind: "postgres",
            grants,
            receiver: url("receiver"),
            keeper: url("keeper"),
            reader: url("reader"),
            owner,
        }
    }

    pub(super) fn mysql(flavor: Flavor) -> Self {
        let owner = mysql::server(flavor).database();
        migrate(&owner);

        let name = format!("test{}", fastrand::u32(..));
        let grants = MYSQL
            .replace("sekali_", &format!("{name}_"))
            .replace(&format!("on {name}_events"), "on sekali_events")
            .replace(&format!("on {name}_deliveries"), "on sekali_deliveries");
        mysql::query(&owner, &grants);
        mysql::query(&owner, &grants);

        for role in ["receiver", "keeper", "reader"] {
            let sql = format!(
                "alter user {name}_{role}@'%' identified by 'fake-password' account unlock"
            );
            mysql::query(&owner, &sql);
        }
        let own = format!("grant select, insert, update, delete on orders to {name}_receiver@'%'");
        mysql::query(&owner, &own);

        let url = |role: &str| owner.replace("sekali:", &format!("{name}_{role}:"));
        Self {
            kind: "mysql",
            grants,
            receiver: url("receiver"),
            keeper: url("keeper"),
            reader: url("reader"),
            owner,
        }
    }

    pub(super) fn receiver_name(&self) -> &str {
        self.receiver
            .split(['/', ':', '@'])
            .find(|part| part.ends_with("_receiver"))
            .unwrap()
    }

    pub(super) fn ask(&self, url: &str, sql: &str) -> Result<String, String> {
        match self.kind {
            "postgres" => postgres::try_query(url, sql),
            _ => mysql::try_query(url, sql),
        }
    }

    pub(super) fn owned(&self, sql: &str) -> String {
        self.ask(&self.owner, sql).unwrap().trim().to_owned()
    }

    pub(super) fn wait_applied(&self) {
        let pending = "select count(*) from webhook_inbox \
            where processing_status in ('received', 'processing', 'failed')";
        eventually("nothing is pending", || self.owned(pending) == "0");
    }
}
