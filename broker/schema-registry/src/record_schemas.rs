//! A cache of parsed schemas for one reader that decodes records. Its memory is bounded.
//!
//! Small schemas share the budget of one small [`Work`], and are all dropped when it is used up. Of the schemas that
//! exceed this budget on their own, only one is kept, and it holds a permit for large work for that time.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use lockgate_auth::Access;
use lockgate_schema_formats::Schema;
use lockgate_schema_formats::framing::SchemaId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::limits::RECORD_SCHEMA_TIMEOUT;
use crate::model::Work;
use crate::workers::NeedsLargeWork;
use crate::{Replica, SubjectAccess};

pub struct RecordSchemas {
    replica: Arc<Replica>,
    access: Access,
    small: HashMap<SchemaId, Schema>,
    /// The one budget that all schemas in `small` were parsed within.
    work: Work,
    /// The last schema that was too large for that budget, with its permit.
    large: Option<LargeSchema>,
    /// These are not tried again.
    failed_large_ids: HashSet<SchemaId>,
}

struct LargeSchema {
    id: SchemaId,
    schema: Schema,
    _permit: OwnedSemaphorePermit,
}

impl RecordSchemas {
    pub fn new(replica: Arc<Replica>, access: Access) -> Self {
        Self {
            replica,
            access,
            small: HashMap::new(),
            work: Work::small(),
            large: None,
            failed_large_ids: HashSet::new(),
        }
    }

    /// The schema of a record that may belong to `subject`. It parses small schemas on the calling thread.
    /// Returns `None` if the schema is unknown, cannot be loaded, or may not be read.
    pub async fn get(&mut self, id: SchemaId, subject: &str) -> Option<&Schema> {
        if self.failed_large_ids.contains(&id) {
            return None;
        }

        let is_loaded = self.large.as_ref().is_some_and(|large| large.id == id) || self.small.contains_key(&id);
        if !is_loaded && let Err(NeedsLargeWork) = self.load_small(id, subject) {
            self.load_large(id, subject).await;
        }

        match &self.large {
            Some(large) if large.id == id => Some(&large.schema),
            _ => self.small.get(&id),
        }
    }

    /// Whether the schema is a version of the subject.
    pub fn belongs_to(&self, id: SchemaId, subject: &str) -> bool {
        self.replica.read(|state, _| state.subjects_of(id).any(|other| other == subject))
    }

    /// Parses a schema as small work, and caches it if it exists.
    fn load_small(&mut self, id: SchemaId, subject: &str) -> Result<(), NeedsLargeWork> {
        loop {
            let access = SubjectAccess(&self.access);
            let schema = self.replica.read(|state, _| state.schema_of_record(id, subject, &access, &self.work));
            if !self.work.is_exceeded() {
                // Unknown ids are not kept, because records may have any number of them.
                if let Some(schema) = schema {
                    self.small.insert(id, schema);
                }
                return Ok(());
            }

            // The budget is used up. If other schemas had a share in that, drop them and try again with a new budget.
            self.work = Work::small();
            if self.small.is_empty() {
                return Err(NeedsLargeWork);
            }
            self.small.clear();
        }
    }

    async fn load_large(&mut self, id: SchemaId, subject: &str) {
        // Release the permit of the previous large schema first, because the new one needs it.
        self.large = None;
        let replica = self.replica.clone();
        let access = self.access.clone();
        let subject = subject.to_owned();
        let job = self.replica.workers.run_large(&self.access.session().principal, move |work| {
            replica.read(|state, _| state.schema_of_record(id, &subject, &SubjectAccess(&access), work))
        });

        let job_result = timeout(RECORD_SCHEMA_TIMEOUT, job).await;
        if let Ok(Ok((schema, permit))) = job_result
            && let Some(schema) = schema
        {
            self.large = Some(LargeSchema { id, schema, _permit: permit });
        } else {
            self.failed_large_ids.insert(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use lockgate_auth::audit::AuditLog;
    use lockgate_auth::{Authorizer, Principal, Session};
    use lockgate_common::clock::SystemClock;
    use lockgate_schema_formats::MAX_SCHEMA_BYTES;
    use serde_json::json;

    use super::*;
    use crate::model::{RegistryRecord, RegistryState};

    /// A reader of a registry with JSON schemas of these sizes, whose ids count from 1.
    fn with_schemas(sizes: impl Iterator<Item = usize>) -> RecordSchemas {
        let mut state = RegistryState::default();
        for (id, bytes) in (1..).zip(sizes) {
            let key = json!({"keytype": "SCHEMA", "subject": "a", "version": id}).to_string();
            let schema = format!("{{{}}}", " ".repeat(bytes));
            let value = format!(r#"{{"id":{id},"schemaType":"JSON","schema":"{schema}"}}"#);
            state.apply(RegistryRecord::decode(key.as_bytes(), Some(value.as_bytes())).expect("valid").expect("known"));
        }
        let authorizer = Authorizer::new(&["User:root".to_owned()], Arc::new(AuditLog::new(Arc::new(SystemClock))));
        let session =
            Session { principal: Principal::user("root"), host: Ipv4Addr::LOCALHOST.into(), listener: "test".into() };
        RecordSchemas::new(Arc::new(state.into()), authorizer.access(Arc::new(session), Arc::default()))
    }

    #[tokio::test]
    async fn all_stored_schemas_load_and_only_some_are_kept() {
        let mut schemas = with_schemas(std::iter::repeat_n(1 << 20, 16).chain([MAX_SCHEMA_BYTES; 2]));
        for id in 1..=18 {
            assert!(schemas.get(SchemaId::Id(id), "a").await.is_some(), "schema {id}");
            assert!(schemas.small.len() < 16);
            assert_eq!(schemas.large.as_ref().map(|large| large.id), (id > 16).then_some(SchemaId::Id(id)));
        }
        assert!(schemas.get(SchemaId::Id(19), "a").await.is_none());
    }
}
