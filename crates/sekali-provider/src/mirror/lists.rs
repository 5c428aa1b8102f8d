//! Writes the objects that the lists of one kind have, for one account.

use std::sync::Arc;

use futures_util::future::join;
use http::StatusCode;
use sekali_db::error::Result;
use sekali_engine::store::mirror::positions::ListObjects;
use sekali_sources::mirror::MirrorKind;
use sekali_status::findings::mirror::ListPlace;
use sekali_verify::api::Call;

use super::import::{Ending, MirrorImport};
use super::only_rows;
use super::requests::{Answer, ObservedObject, Requests, ShownObject};
use crate::api::pages::Pager;

/// How often a list begins again because the object at its cursor was deleted.
const MAX_RESTARTS: u32 = 3;
/// How many parents are looked up at once.
const PARENTS_AT_ONCE: i64 = 100;

/// How the lists of an account have ended.
#[derive(PartialEq, Eq)]
enum ListEnding {
    /// They had every object that they can have.
    Complete,
    /// The account has not turned the kind on, or has disconnected. That proves no deletion.
    Unavailable,
    AtLimit,
}

/// One page of a list.
struct ObservedPage {
    /// The provider's time before it, in nanoseconds UTC.
    began_ns: i64,
    objects: Vec<ObservedObject>,
}

impl MirrorImport<'_> {
    /// Imports one kind of the account at which its import stands.
    pub(super) async fn import_account(&mut self, kind: &Arc<MirrorKind>) -> Result<Ending> {
        let account = self.running(kind).place.account.clone();
        let mut requests = self.requests(&account);
        self.listed.clear();

        let ending = match &kind.description.parent {
            _ if !kind.is_listed => Ok(ListEnding::Complete),
            Some(parent) => self.read_for_each_parent(kind, parent, &mut requests).await,
            None => self.read_lists(kind, "", &mut requests).await,
        };
        let code = requests
            .client
            .last_answer
            .as_ref()
            .and_then(|answer| answer.error_code.as_ref());
        let is_turned_off =
            code.is_some_and(|code| self.reader.mirror.rules.turned_off_codes.contains(code));

        match if is_turned_off {
            ListEnding::Unavailable
        } else {
            ending?
        } {
            ListEnding::Complete => self.check_unlisted(kind, Some(&mut requests)).await?,
            ListEnding::Unavailable => self.check_unlisted(kind, None).await?,
            ListEnding::AtLimit => return Ok(Ending::AtLimit),
        }
        Ok(Ending::Complete)
    }

    async fn read_for_each_parent(
        &mut self,
        kind: &Arc<MirrorKind>,
        parent: &str,
        requests: &mut Requests<'_>,
    ) -> Result<ListEnding> {
        let mirror = &self.reader.mirror;
        let parent = &kind.name_of_relative(parent);
        loop {
            let place = &self.running(kind).place;
            let next = ListObjects {
                account: Some(place.account.clone()),
                after: place.after_parent.clone(),
                ..ListObjects::first(mirror, parent, PARENTS_AT_ONCE)
            };
            let parents = self.store.read(next).await?;
            if parents.is_empty() {
                return Ok(ListEnding::Complete);
            }

            for (key, _) in parents {
                let ending = match self.read_lists(kind, &key.id, requests).await {
                    // The parent was deleted meanwhile.
                    Err(_) if requests.client.last_status == Some(StatusCode::NOT_FOUND) => {
                        ListEnding::Complete
                    }
                    result => result?,
                };
                if ending != ListEnding::Complete {
                    return Ok(ending);
                }
                let place = &mut self.running(kind).place;
                (place.after_parent, place.list, place.cursor) = (key.id, 0, None);
            }
        }
    }

    /// Reads a kind's lists, from the place at which its import stands.
    async fn read_lists(
        &mut self,
        kind: &Arc<MirrorKind>,
        parent: &str,
        requests: &mut Requests<'_>,
    ) -> Result<ListEnding> {
        if kind.table.is_none() {
            return self.read_parts(kind, parent, requests).await;
        }

        let mut restarts = 0;
        while let Some(call) = kind.description.list.get(self.running(kind).place.list) {
            let result = self.read_list(kind, call, parent, requests).await;
            let place = &mut self.running(kind).place;
            let refuses_cursor = place.cursor.is_some()
                && matches!(
                    requests.client.last_status,
                    Some(StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND)
                );
            match result {
                Ok(ListEnding::Complete) => place.list += 1,
                Err(error) if refuses_cursor => {
                    place.cursor = None;
                    restarts += 1;
                    if restarts > MAX_RESTARTS {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
        Ok(ListEnding::Complete)
    }

    /// Reads the parts of one parent, for a kind that has no table of its own.
    async fn read_parts(
        &mut self,
        kind: &Arc<MirrorKind>,
        parent: &str,
        requests: &mut Requests<'_>,
    ) -> Result<ListEnding> {
        if self.is_at_limit() {
            return Ok(ListEnding::AtLimit);
        }
        if let Answer::Found(observations) = requests.one(kind, parent).await? {
            self.pages += 1;
            self.count(
                kind,
                observations[0].version.interval.earliest_ns,
                [parent.to_owned()].into(),
            );
            self.write(only_rows(observations)).await?;
            self.save_now_and_then(false).await?;
        }
        Ok(ListEnding::Complete)
    }

    async fn read_list(
        &mut self,
        kind: &Arc<MirrorKind>,
        call: &Call,
        parent: &str,
        requests: &mut Requests<'_>,
    ) -> Result<ListEnding> {
        let cursor = self.running(kind).place.cursor.clone();
        let cursor = cursor.and_then(|cursor| serde_json::from_value(cursor).ok());
        let mut pages = requests.list(kind, call, parent)?.starting_at(cursor);
        let mut for_inner_lists = self.requests(&requests.client.tenant);
        if self.is_at_limit() {
            return Ok(ListEnding::AtLimit);
        }

        let first_page_ns = self.running(kind).place.began_ns;
        let mut page = next_page(kind, &mut pages, first_page_ns, requests).await?;
        while let Some(ObservedPage { began_ns, objects }) = page {
            let cursor = pages.cursor();
            self.pages += 1;
            let is_last_page = self.is_at_limit() && cursor.is_some();
            if is_last_page {
                pages.stop();
            }

            // The next page is fetched and parsed while this one is written.
            let write = self.write_page(kind, began_ns, objects, &mut for_inner_lists);
            let next = next_page(kind, &mut pages, Some(began_ns), requests);
            let (next, written) = join(next, write).await;
            written?;

            let is_first_page = self.running(kind).place.cursor.is_none() && cursor.is_some();
            self.running(kind).place.cursor = cursor.map(|cursor| serde_json::json!(cursor));
            self.save_now_and_then(is_first_page).await?;
            if is_last_page {
                return Ok(ListEnding::AtLimit);
            }
            page = next?;
        }
        Ok(if pages.is_refused() {
            ListEnding::Unavailable
        } else {
            ListEnding::Complete
        })
    }

    async fn write_page(
        &mut self,
        kind: &Arc<MirrorKind>,
        began_ns: i64,
        objects: Vec<ObservedObject>,
        requests: &mut Requests<'_>,
    ) -> Result<()> {
        let mut observations = Vec::new();
        let mut ids = Vec::new();
        let mut cut = Vec::new();
        for (shown, seen) in objects {
            ids.push(seen[0].id.clone());
            if seen[0].lacks.is_empty() {
                observations.extend(seen);
            } else {
                cut.push((shown, seen));
            }
        }

        // The rest of a list costs further requests. A final object needs them only once.
        if !cut.is_empty() {
            let own = Vec::from_iter(cut.iter().map(|(_, seen)| seen[0].clone()));
            let compared = self
                .reader
                .writer
                .compare(self.store, only_rows(own))
                .await?;
            for ((shown, seen), compared) in cut.into_iter().zip(compared) {
                if compared.is_settled {
                    observations.extend(seen);
                    continue;
                }
                match requests.whole(kind, shown).await {
                    // It was deleted since the page was read.
                    Err(_) if requests.client.last_status == Some(StatusCode::NOT_FOUND) => {}
                    result => observations.extend(result?),
                }
            }
        }

        self.write(requests.writes(observations)).await?;
        self.count(kind, began_ns, ids);
        Ok(())
    }

    fn count(&mut self, kind: &MirrorKind, began_ns: i64, ids: Vec<String>) {
        let len = ids.len() as u64;
        *self.report.objects.entry(kind.name.clone()).or_default() += len;
        if !self.options.write {
            self.listed.extend(ids);
        }

        let running = self.running(kind);
        running.objects += len;
        let ListPlace {
            began_ns: first_ns,
            objects,
            ..
        } = &mut running.place;
        first_ns.get_or_insert(began_ns);
        *objects += len;
    }
}

/// Reads the next page of a list whose earlier pages have begun at `began_ns`.
async fn next_page(
    kind: &Arc<MirrorKind>,
    pages: &mut Pager<'_>,
    began_ns: Option<i64>,
    requests: &mut Requests<'_>,
) -> Result<Option<ObservedPage>> {
    let Some(page) = pages.next(&mut requests.client).await? else {
        return Ok(None);
    };
    // An object with an earlier time would count as unlisted.
    let mut interval = requests.interval();
    interval.earliest_ns = interval.earliest_ns.max(began_ns.unwrap_or(i64::MIN));

    let shown = page
        .items
        .into_iter()
        .map(|json| ShownObject { json, interval });
    Ok(Some(ObservedPage {
        began_ns: interval.earliest_ns,
        objects: requests.observe(kind, shown.collect()).await?,
    }))
}
