//! The sandbox on PostgreSQL: one long transaction.
//! Its rollback also undoes new tables and the advances of sequences.

use sqlx::{Connection as _, PgConnection};

use super::boundaries::BoundaryStatements;
use super::{server, tables};
use crate::direct::{DirectConnection, DriverConnection};
use crate::error::{DbError, Result, StepContext as _};
use crate::namespace;
use crate::namespace::search_path::SearchPath;
use crate::namespace::survey::NamespaceSurvey;
use crate::network::{migrate, placement};
use crate::settings::OtherTables;
use crate::tables::setup::Setup;
use crate::transaction::Transaction as _;

pub(super) const NEXT_STEP: &str = "savepoint sekali_step";
const RELEASE: &str = "release savepoint sekali_step; savepoint sekali_step";
const SET_PATH: &str = "set the search path";

// No event's transaction really ends here. So `now()` is the same for all events of an order, and a
// user's `set local` stays in force for the rest of that order.
pub(super) struct PostgresOuterTransaction {
    pub(super) backend: i64,
    /// The statements that take the place of a commit.
    commit: String,
    /// The search path to Sekali's tables, if the sandbox uses `store.schema`.
    search_path: Option<SearchPath>,
}

impl PostgresOuterTransaction {
    pub(super) async fn open(db: &mut DirectConnection, key: Option<&str>) -> Result<Self> {
        key.map(namespace::check_name).transpose()?;
        let mut search_path = None;
        if let Some(survey) = db.survey().await?
            && let Some(key) = key.or(survey.default_key(&OtherTables::Refuse))
            && survey.suits_sandbox(key)
        {
            let path = search_path.insert(survey.search_path(key, false));
            db.script(&path.for_both(&[])).await.step(SET_PATH)?;
        }

        Ok(Self {
            backend: server::lock(db).await?,
            commit: RELEASE.to_owned(),
            search_path,
        })
    }

    pub(super) fn boundaries(&self) -> BoundaryStatements<'_> {
        BoundaryStatements {
            begin: None,
            commit: &self.commit,
            roll_back: "rollback to savepoint sekali_step",
        }
    }

    pub(super) async fn begin(
        &mut self,
        db: &mut DirectConnection,
        setup: Option<&str>,
    ) -> Result<()> {
        const STEP: &str = "begin a transaction";
        db.script("rollback; begin").await.step(STEP)?;
        detach_sequences(db).await.step(STEP)?;

        if let DriverConnection::Postgres(db, types) = &mut db.driver {
            // The cached types and the prepared statements may describe tables that were just
            // rolled back.
            types.forget();
            let cleared = db.clear_cached_statements().await;
            cleared.map_err(DbError::from).step(STEP)?;
            self.migrate(db).await?;
        }

        db.script(NEXT_STEP).await.step(STEP)?;
        let setup = setup.unwrap_or_default();
        self.script(db, setup).await.step(Setup::STEP)
    }

    async fn migrate(&self, db: &mut PgConnection) -> Result<()> {
        if let Some(path) = &self.search_path {
            let survey = NamespaceSurvey::read(db).await?;
            placement::create(db, &survey, path.namespace()).await?;
            migrate::script(db, path.own_only()).await.step(SET_PATH)?;
        }
        migrate::postgres_in_transaction(db).await
    }

    /// Runs a user's statements in a `do` block, because a `commit` fails in there.
    /// The search path is restored afterwards, because a dump empties it.
    pub(super) async fn script(
        &mut self,
        db: &mut DirectConnection,
        sql: &str,
    ) -> Result<(), DbError> {
        let sql = server::without_begin_and_commit(sql);
        let tag = fastrand::u64(..);
        let block = format!(
            "do $block{tag}$ declare path text := current_setting('search_path'); begin \
             execute $sql{tag}${sql}$sql{tag}$; perform set_config('search_path', path, false); end $block{tag}$"
        );
        let block = match &self.search_path {
            Some(path) => [path.users_first(), block, path.for_both(&[])].join("; "),
            None => block,
        };

        db.script(&block).await?;
        self.commit = check_deferred(db).await? + RELEASE;
        db.script(&self.commit).await
    }
}

/// Makes the rollback undo `nextval`.
/// Altering a sequence moves its counter to a new file, which belongs to the transaction.
///
/// Altering also locks the sequence, so the sequences of tables with rows are skipped.
/// So are those that the role does not own.
async fn detach_sequences(db: &mut DirectConnection) -> Result<(), DbError> {
    const SEQUENCES: &str = "select format('alter sequence %s increment by %s;', c.oid::regclass, s.seqincrement) as statement,
            d.refobjid::regclass::text as owner
        from pg_sequence s join pg_class c on c.oid = s.seqrelid
        left join pg_depend d on d.classid = 'pg_class'::regclass and d.objid = c.oid and d.deptype in ('a', 'i')
        where c.relpersistence <> 't' and pg_has_role(c.relowner, 'usage') and has_schema_privilege(c.relnamespace, 'usage')";
    let conn = &mut db.conn();
    let all = tables::list(conn).await?;
    let filled = tables::filled(conn, &all).await?;

    let statements = conn.query(SEQUENCES, &[], |row| {
        let (statement, owner): (String, Option<String>) =
            (row.get("statement")?, row.get("owner")?);
        let is_owner = |index: &usize| owner.as_ref() == Some(&all[*index].quoted);
        Ok((!filled.iter().any(is_owner)).then_some(statement))
    });
    let statements: String = statements.await?.into_iter().flatten().collect();
    conn.script(&statements).await
}

/// Returns the statements that check deferred constraints, as a commit does, and then defer them
/// again.
async fn check_deferred(db: &mut DirectConnection) -> Result<String, DbError> {
    const DEFERRABLE: &str = "select distinct format('%s.%I', connamespace::regnamespace, conname) as name, condeferred as is_deferred
        from pg_constraint where condeferrable and has_schema_privilege(connamespace, 'usage')";
    let conn = &mut db.conn();
    let all: Vec<(String, bool)> = conn
        .query(DEFERRABLE, &[], |row| {
            Ok((row.get("name")?, row.get("is_deferred")?))
        })
        .await?;
    if all.iter().all(|(_, is_deferred)| !is_deferred) {
        return Ok(String::new());
    }

    // Django defers every foreign key, so naming the others is much shorter.
    let mut sql = "set constraints all immediate; set constraints all deferred; ".to_owned();
    for (name, _) in all.iter().filter(|(_, is_deferred)| !is_deferred) {
        sql += &format!("set constraints {name} immediate; ");
    }
    Ok(sql)
}
