//! Reads what an event or an answer of the API says about the objects of a mirror. No I/O.

use std::hash::{DefaultHasher, Hasher as _};
use std::mem;
use std::sync::Arc;

use sekali_model::pattern::matches_pattern;
use sekali_verify::Environment;
use serde_json::{Value, json};

use super::column::{key, scalar};
use super::description::Conditions;
use super::order::{Evidence, Interval, ObjectVersion};
use super::{Mirror, MirrorKind, json};

/// How many elements of a list an event has at least, if the list is that long.
const SHOWN_ELEMENTS: usize = 10;

/// One state of one object.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The object's kind.
    pub kind: Arc<MirrorKind>,
    /// Its connected account, or `""` for the key's own account.
    pub account: String,
    /// Its id, as the tables store it.
    pub id: String,
    /// Where the state comes from.
    pub evidence: Evidence,
    /// The state's place in the order.
    pub version: ObjectVersion,
    /// The object, or `None` if it is deleted.
    pub object: Option<Arc<Value>>,
    /// The pointers to the lists that are cut short, and to the members that only a read brings.
    pub lacks: Vec<String>,
}

impl Mirror {
    /// Lists the states that an event shows: that of its object, and then those of the objects
    /// inside it. `occurred_at_ns` is the event's time.
    pub fn observe_event(
        &self,
        event_type: &str,
        body: &[u8],
        occurred_at_ns: i64,
    ) -> Vec<Observation> {
        self.read_event(event_type, body, occurred_at_ns)
            .unwrap_or_default()
    }

    /// Returns the body of an event that has nothing but an object's id.
    pub fn event_about(&self, id: &str) -> String {
        let steps = self.object_at.rsplit('/').filter(|step| !step.is_empty());
        steps
            .fold(json!({ "id": id }), |inner, step| json!({ step: inner }))
            .to_string()
    }

    fn read_event(&self, event_type: &str, body: &[u8], at_ns: i64) -> Option<Vec<Observation>> {
        if !self.takes(event_type) {
            return None;
        }
        let wrappers = self.object_at.matches('/').count();
        let mut event = json::parse(&String::from_utf8_lossy(body), wrappers)?;
        let mut take = |pointer: &str| event.pointer_mut(pointer).map(Value::take);
        let rules = &self.rules;
        let account = rules
            .account
            .as_ref()
            .and_then(|at| scalar(&take(at.as_str())?));
        let api_version = self.version_at.as_deref().and_then(|at| scalar(&take(at)?));
        let former = rules.previous.as_ref().and_then(|at| take(at.as_str()));
        let object = take(&self.object_at)?;

        let account = account.unwrap_or_default();
        let mut kinds = self.kinds.iter();
        let kind = kinds.find(|kind| kind.takes(event_type) && kind.is_of_account(&account))?;
        let interval = Interval {
            earliest_ns: at_ns,
            latest_ns: at_ns.saturating_add(self.resolution_ns()),
        };
        if kind.description.deleted_type.as_deref() == Some(event_type) {
            let id = kind.id_of(&object)?;
            return Some(vec![Observation::deleted(
                kind,
                &account,
                id,
                Evidence::Event,
                interval,
            )]);
        }

        let mut all = self.observe(kind, &account, object, Evidence::Event, interval)?;
        let own = &mut all[0];
        let object = own.object.as_deref()?;
        let former_id = former.as_ref().and_then(|former| kind.id_of(former));
        let replaced_id = former_id.filter(|id| kind.description.is_replaceable && *id != own.id);
        own.version.is_first = event_type.ends_with(".created");
        own.version.previous_digest = former.filter(Value::is_object).map(|former| {
            let mut before = object.clone();
            json::undo(&mut before, &former);
            kind.digest(&mut before)
        });
        for member in &kind.description.on_request {
            let is_expected = member.is_in(api_version.as_deref()) && holds(&member.when, object);
            if is_expected && object.get(&member.name).is_none() {
                own.lacks.push(format!("/{}", member.name));
            }
        }

        let deleted = |id| Observation::deleted(kind, &account, id, Evidence::Event, interval);
        all.extend(replaced_id.map(deleted));
        Some(all)
    }

    /// Lists the states that an object from the API shows, its own first.
    /// Returns `None` if it is no object with an id.
    pub fn observe_read(
        &self,
        kind: &Arc<MirrorKind>,
        account: &str,
        object: &str,
        interval: Interval,
    ) -> Option<Vec<Observation>> {
        self.observe(
            kind,
            account,
            json::parse(object, 0)?,
            Evidence::Read,
            interval,
        )
    }

    fn observe(
        &self,
        kind: &Arc<MirrorKind>,
        account: &str,
        mut object: Value,
        evidence: Evidence,
        interval: Interval,
    ) -> Option<Vec<Observation>> {
        let id = kind.id_of(&object)?;
        let is_deleted = self.deleted_at.as_deref().and_then(|at| object.pointer(at));
        if is_deleted == Some(&Value::Bool(true)) {
            return Some(vec![Observation::deleted(
                kind, account, id, evidence, interval,
            )]);
        }
        if let Some(name) = &self.rules.secret_member {
            json::remove_member(&mut object, name);
        }

        let mut inside = Vec::new();
        for place in &kind.description.contains {
            let inner_kind = self.relative(kind, &place.kind);
            json::visit_at(&mut object, place.at.tokens(), &mut |found| {
                let Some(id) = found.get("id").cloned() else {
                    return;
                };
                let inner = if place.expand.is_some() {
                    mem::replace(found, id)
                } else {
                    found.clone()
                };
                let observe = |kind| self.observe(kind, account, inner, evidence, interval);
                inside.extend(inner_kind.and_then(observe).into_iter().flatten());
            });
        }

        let own = Observation {
            kind: kind.clone(),
            account: account.to_owned(),
            id,
            evidence,
            version: ObjectVersion {
                interval,
                digest: Some(kind.digest(&mut object)),
                is_read: evidence == Evidence::Read,
                ..ObjectVersion::default()
            },
            lacks: kind.cut_lists(&object).cloned().collect(),
            object: Some(object.into()),
        };
        inside.insert(0, own);
        Some(inside)
    }
}

impl Observation {
    /// Creates the observation that an object is deleted.
    pub fn deleted(
        kind: &Arc<MirrorKind>,
        account: &str,
        id: String,
        evidence: Evidence,
        interval: Interval,
    ) -> Self {
        Self {
            kind: kind.clone(),
            account: account.to_owned(),
            id,
            evidence,
            version: ObjectVersion {
                interval,
                is_read: evidence == Evidence::Read,
                ..ObjectVersion::default()
            },
            object: None,
            lacks: Vec::new(),
        }
    }

    /// Returns the object, with the stored object's values in place of those that it lacks.
    ///
    /// Example: the row has an invoice with 15 lines, and an event has 10 of them. The row gets the
    /// event's status, and keeps its 15 lines until the invoice has been read.
    pub fn completed_from(&self, stored: Option<&Value>) -> Option<Arc<Value>> {
        let mut object = self.object.clone()?;
        for pointer in &self.lacks {
            // These pointers have one step.
            if let Some(kept) = stored.and_then(|stored| stored.pointer(pointer)) {
                Arc::make_mut(&mut object)[&pointer[1..]] = kept.clone();
            }
        }
        Some(object)
    }

    /// Returns whether the object says that it is live or a test, if it does.
    pub fn environment(&self) -> Option<Environment> {
        let at = self.kind.rules.live.as_ref()?;
        let is_live = self.object.as_ref()?.pointer(at.as_str())?.as_bool()?;
        Some(if is_live {
            Environment::Live
        } else {
            Environment::Test
        })
    }
}

impl MirrorKind {
    fn id_of(&self, object: &Value) -> Option<String> {
        let id = object.get(self.id_member())?.as_str()?;
        Some(key(id)).filter(|id| !id.is_empty())
    }

    /// Returns whether an object is in a state that it never leaves.
    pub fn is_final(&self, object: &Value) -> bool {
        let state = &self.description.final_state;
        !state.is_empty() && holds(state, object)
    }

    /// Lists the pointers to the lists of which an object has only a part.
    pub fn cut_lists<'k>(&'k self, object: &'k Value) -> impl Iterator<Item = &'k String> {
        self.description.inner.keys().filter(|pointer| {
            let list = object.pointer(pointer);
            list.is_some_and(|list| list["has_more"] == true)
        })
    }

    /// Returns whether two objects differ at most in fields that change without an event.
    pub fn is_same_object(&self, one: &Value, other: &Value) -> bool {
        if json::is_same_json(one, other) {
            return true;
        }
        let [one, other] = [one, other].map(|object| {
            let mut object = object.clone();
            for pointer in &self.description.volatile {
                let Some((last, path)) = pointer.tokens().split_last() else {
                    continue;
                };
                json::visit_at(&mut object, path, &mut |parent| {
                    parent.as_object_mut().map(|members| members.remove(last));
                });
            }
            object
        });
        json::is_same_json(&one, &other)
    }

    /// Hashes what an event and a read of one state have in common. The object ends up unchanged.
    ///
    /// Another release of Rust may hash differently. That costs a read if two events tie.
    fn digest(&self, object: &mut Value) -> i64 {
        let description = &self.description;
        let on_request = Vec::from_iter(
            description
                .on_request
                .iter()
                .map(|member| format!("/{}", member.name)),
        );
        let volatile = description.volatile.iter().map(|pointer| pointer.as_str());
        let mut set_aside = Vec::new();
        for pointer in volatile.chain(on_request.iter().map(String::as_str)) {
            set_aside.extend(
                object
                    .pointer_mut(pointer)
                    .map(|value| (pointer, value.take())),
            );
        }

        let mut hasher = DefaultHasher::new();
        for pointer in description.inner.keys() {
            let Some(list) = object.pointer_mut(pointer).map(Value::take) else {
                continue;
            };
            let elements = list["data"].as_array().into_iter().flatten();
            elements
                .take(SHOWN_ELEMENTS)
                .for_each(|element| json::hash(element, &mut hasher));
            set_aside.push((pointer, list));
        }
        json::hash(object, &mut hasher);

        for (pointer, value) in set_aside.into_iter().rev() {
            if let Some(place) = object.pointer_mut(pointer) {
                *place = value;
            }
        }
        hasher.finish().cast_signed()
    }
}

fn holds(conditions: &Conditions, object: &Value) -> bool {
    conditions.iter().all(|(pointer, patterns)| {
        let text = object.pointer(pointer).and_then(scalar).unwrap_or_default();
        patterns
            .iter()
            .any(|pattern| matches_pattern(pattern, &text))
    })
}
