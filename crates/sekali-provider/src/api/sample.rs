//! Reads some objects of one kind as they are, so that `sekali init` can compare them with a
//! table's rows.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_sources::Source;
use tokio::time::Instant;

use super::ProviderApi;
use super::client::Client;
use super::envelope::{FetchedObject, SourceObjectKind};
use super::item::ResponseItem;
use super::objects::{ObjectAnswer, ObjectReader};

/// The most objects that are read from lists. A page has up to 100.
const MAX_LISTED: usize = 500;
/// The most objects that are asked for one by one.
const MAX_SINGLE: usize = 200;
/// A person is waiting, so reading stops after this time with what it has.
const TIME_LIMIT: Duration = Duration::from_mins(2);

/// A request for some of a source's objects.
pub struct ObjectSample {
    /// The source's access to its provider.
    pub api: ProviderApi,
    /// The source.
    pub source: Arc<Source>,
}

impl ObjectSample {
    /// Returns objects of the kind `name` as JSON.
    /// If the API has no list of them, it is asked for each of `ids`.
    ///
    /// `store` only records the pauses that the provider asks for.
    /// `on_progress` gets the number of objects so far.
    pub async fn read(
        &self,
        name: &str,
        ids: &[String],
        store: &Store,
        on_progress: &(dyn Fn(usize) + Sync),
    ) -> Result<Vec<String>> {
        let object = self.source.objects.object(name);
        let object =
            object.ok_or_else(|| self.api.error(format!("is not known to have a {name}")))?;
        let kind = SourceObjectKind::new(&self.source, object.clone());

        let deadline = Instant::now() + TIME_LIMIT;
        let mut client = Client::new(&self.api, store, &|_| {});
        client.max_retries = 1;
        client.deadline = Some(deadline);
        let mut reader = ObjectReader::new(client, &self.source, store, Duration::ZERO).await?;

        let mut objects: Vec<FetchedObject> = Vec::new();
        let has_lists = !object.list.is_empty() && object.parent.is_none();
        if has_lists {
            for call in &object.list {
                let mut pages = reader.list(object, call, ResponseItem::NONE)?;
                while pages.cursor().is_some()
                    && objects.len() < MAX_LISTED
                    && Instant::now() < deadline
                {
                    objects.extend(reader.page(&kind, &mut pages).await?);
                    on_progress(objects.len());
                }
            }
        } else {
            for id in ids
                .iter()
                .take(MAX_SINGLE)
                .take_while(|_| Instant::now() < deadline)
            {
                if let ObjectAnswer::Found(found) = reader.one(&kind, id).await? {
                    objects.extend(found);
                }
                on_progress(objects.len());
            }
        }
        Ok(objects
            .iter()
            .map(|object| object.json.get().to_owned())
            .collect())
    }
}
