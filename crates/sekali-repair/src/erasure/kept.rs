//! Finds and deletes a person's kept requests, which are refused requests that were stored for
//! diagnosis.
//!
//! They were never verified, so no entity or customer is stored with them.

use std::collections::{BTreeSet, HashSet};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::admit::identify::ClaimedSubject;
use sekali_model::erased::parts;
use sekali_model::event::EntityKey;
use sekali_model::text::matching::{SearchHits, is_whole, readings};
use sekali_sources::Sources;
use sekali_status::reports::FindRejected;

use super::plan::ErasureSelection;
use super::words::{Words, is_distinctive};
use crate::corrections::overwrite_deleted;
use crate::refusals::subjects_of;

/// The kept requests that concern an erasure, by number.
#[derive(Default)]
pub(super) struct KeptRequests {
    pub(super) to_delete: Vec<i64>,
    /// The batches that also have other people's events, which would be lost with them.
    pub(super) shared: Vec<i64>,
}

/// Finds the kept requests that hold the text that was searched for, or that are about the
/// entities, the customer or the tenant.
pub(super) async fn find_kept(
    store: &Store,
    sources: &Sources,
    selection: &ErasureSelection,
    entities: &BTreeSet<EntityKey>,
) -> Result<KeptRequests> {
    let wanted = SearchTerms::new(selection, entities)?;
    let mut kept = KeptRequests::default();
    for request in store.read(ReadKept).await? {
        let whole = [request.head.as_bytes(), &request.body].concat();
        let search = selection.search.as_ref();
        if search.is_some_and(|(text, matching)| matching.matches(&SearchHits::find(&whole, text)))
        {
            kept.to_delete.push(request.id);
            continue;
        }

        // A request may carry several events. It is deleted only if all of them are selected.
        let Some(row) = store.read(FindRejected { id: request.id }).await? else {
            continue;
        };
        let source = sources.get(&request.source);
        let is_selected: Vec<bool> = match source.and_then(|source| subjects_of(source, &row)) {
            Some(subjects) => subjects
                .iter()
                .map(|subject| wanted.selects(subject, &request.head))
                .collect(),
            // The mapping cannot read the request, so only a distinctive id shows whose it is.
            None => vec![wanted.is_named(&request.source, None, &whole)],
        };
        let has_selected = is_selected.contains(&true);
        let has_others = is_selected.contains(&false);
        if has_selected && has_others {
            kept.shared.push(request.id);
        } else if has_selected {
            kept.to_delete.push(request.id);
        }
    }
    Ok(kept)
}

/// What an erasure looks for in kept requests.
struct SearchTerms<'s> {
    selection: &'s ErasureSelection,
    entities: &'s BTreeSet<EntityKey>,
    /// The source, the tenant and the lower-case text of each distinctive id.
    ids: Vec<(&'s str, &'s str, String)>,
    /// The parts of those ids.
    words: Words,
}

impl<'s> SearchTerms<'s> {
    fn new(selection: &'s ErasureSelection, entities: &'s BTreeSet<EntityKey>) -> Result<Self> {
        let tenant = selection
            .tenant
            .iter()
            .map(|(source, scope)| (&**source, &**scope, scope));
        let customer = selection
            .customer
            .iter()
            .map(|customer| (&*customer.source, &*customer.scope, &customer.id));
        let ids: Vec<_> = entities
            .iter()
            .map(|entity| (&*entity.source, &*entity.scope, &entity.entity_id))
            .chain(tenant)
            .chain(customer)
            .filter(|(.., id)| parts(id).any(is_distinctive))
            .map(|(source, scope, id)| (source, scope, id.to_ascii_lowercase()))
            .collect();
        let words = Words::new(ids.iter().flat_map(|(.., id)| parts(id)))?;
        Ok(Self {
            selection,
            entities,
            ids,
            words,
        })
    }

    /// Returns whether the erasure covers one event of a request.
    ///
    /// Example: for customer `2`, it covers `{"buyer": 2}`, but not `{"buyer": 9, "quantity": 2}`.
    fn selects(&self, subject: &ClaimedSubject, head: &str) -> bool {
        let source = &*subject.entity.source;
        let scope = &*subject.entity.scope;
        if let (Some(customer), Some(id)) = (&self.selection.customer, &subject.customer_id) {
            return (&*customer.source, &*customer.scope, &customer.id) == (source, scope, id);
        }
        let tenant = self.selection.tenant.as_ref();
        tenant.is_some_and(|tenant| (&*tenant.0, &*tenant.1) == (source, scope))
            || self.entities.contains(&subject.entity)
            || self.is_named(
                source,
                Some(scope),
                &[head.as_bytes(), &subject.body].concat(),
            )
    }

    /// Returns whether the content has all parts of a distinctive id.
    /// Only ids of this source count, and of this tenant if it is known.
    fn is_named(&self, source: &str, scope: Option<&str>, content: &[u8]) -> bool {
        let content = readings(content).join("\n").to_ascii_lowercase();
        let found: HashSet<&str> = self
            .words
            .find(&content)
            .filter(|found| is_whole(&content, found))
            .map(|found| &content[found])
            .collect();
        self.ids.iter().any(|(id_source, id_scope, id)| {
            *id_source == source
                && scope.is_none_or(|scope| scope == *id_scope)
                && parts(id).all(|part| found.contains(part))
        })
    }
}

pub(super) struct KeptRequest {
    pub(super) id: i64,
    pub(super) source: String,
    /// Its URL and headers.
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

/// Reads all kept requests. Each source has only a few.
pub(super) struct ReadKept;

impl Transaction for ReadKept {
    type Output = Vec<KeptRequest>;
    const STEP: &'static str = "read the kept requests";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const ALL: &str =
            "select id, source, url, headers, body from webhook_rejected_requests order by id";
        conn.query(ALL, &[], |row| {
            let head = format!(
                "{}\n{}\n",
                row.get::<String>("url")?,
                row.get::<String>("headers")?
            );
            Ok(KeptRequest {
                id: row.get("id")?,
                source: row.get("source")?,
                head,
                body: row.get("body")?,
            })
        })
        .await
        .step(Self::STEP)
    }
}

/// Deletes kept requests.
pub(super) struct DeleteKept(pub(super) Vec<i64>);

impl Transaction for DeleteKept {
    type Output = usize;
    const STEP: &'static str = "delete kept requests";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        overwrite_deleted(conn).await?;
        for id in &self.0 {
            conn.execute(
                "delete from webhook_rejected_requests where id = ?",
                &[(*id).into()],
            )
            .await
            .step(Self::STEP)?;
        }
        Ok(self.0.len())
    }
}
