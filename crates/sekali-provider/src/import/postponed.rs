//! Holds back the objects that cannot be judged before all others are read: another may claim their
//! row, or create the one they need.
//!
//! Only their digests are stored, since a comparison must store no personal data.
//! So their steps are read again. A file's are in memory.

use sekali_db::error::Result;

use super::plan::{Planned, ReadWithPlan};
use super::run::Run;
use super::store::{Mark, ReadMarks, digest};
use crate::api::envelope::FetchedObject;
use crate::api::item::ResponseItem;

/// Tells the objects of one id apart, such as the invoices of an order.
fn own_digest(read: &FetchedObject) -> i64 {
    let own_id = || read.item().member("id").map(ResponseItem::text);
    digest(&read.attempt().or_else(own_id).unwrap_or_default())
}

impl Run<'_> {
    /// Returns what the marks of this step's postponed objects have in place of an effect.
    pub(super) fn postponed_code(&self) -> i64 {
        Mark::LISTED - 1 - self.state.step as i64
    }

    pub(super) fn postpone(&mut self, object: &Planned) {
        let Planned { read, ordinal, .. } = object;
        *self.state.postponed.entry(self.state.step).or_default() += 1;
        if self.reader.is_none() {
            self.postponed_lines.push((read.clone(), *ordinal));
        } else {
            self.marks.push(Mark {
                object: *ordinal,
                effect: self.postponed_code(),
                merit: own_digest(read),
                ..Mark::listed(&read.kind.object.name, &read.id)
            });
        }
    }

    /// Picks the objects that this step has postponed, each with its ordinal.
    pub(super) async fn only_postponed(
        &mut self,
        objects: Vec<ReadWithPlan>,
    ) -> Result<Vec<(ReadWithPlan, i64)>> {
        let reads = objects.iter().map(|object| &object.read);
        let subjects = Vec::from_iter(
            reads.map(|read| Mark::listed(&read.kind.object.name, &read.id).subject),
        );
        let mut marks = self
            .store
            .read(ReadMarks(self.name(), subjects.iter().copied().collect()))
            .await?;
        marks.retain(|mark| mark.effect == self.postponed_code());
        let found = Vec::from_iter(objects.into_iter().zip(subjects).filter_map(
            |(object, subject)| {
                let mark = marks.iter().find(|mark| {
                    mark.subject == subject && mark.merit == own_digest(&object.read)
                })?;
                Some((object, mark.object))
            },
        ));
        let left = self.state.postponed.entry(self.state.step).or_default();
        *left = left.saturating_sub(found.len());
        Ok(found)
    }
}
