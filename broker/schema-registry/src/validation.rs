//! Refuses records without a registered schema, in topics that ask for it. Only the id is checked, not the bytes after it.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::topic_config::SubjectNameStrategy;
use lockgate_log::LogError;
use lockgate_log::header::BatchHeader;
use lockgate_log::records::{self, RecordError};
use lockgate_schema_formats::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_services::Services;
use lockgate_services::schemas::{SchemaBatch, SchemaRefusals};

use crate::Replica;
use crate::model::RegistryState;

/// How long a validation waits for the replica. The producer repeats its request if the registry takes longer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

enum Fault {
    Invalid(String),
    /// The schema may have been registered a moment ago at another broker.
    UnknownSchema(String),
}

impl From<RecordError> for Fault {
    fn from(error: RecordError) -> Self {
        Self::Invalid(error.to_string())
    }
}

pub(crate) async fn refusals(replica: &Arc<Replica>, services: &Services, batches: Vec<SchemaBatch>) -> SchemaRefusals {
    let mut refusals = SchemaRefusals::new();
    for batch in batches.into_iter().map(Arc::new) {
        if let Err(error) = validate(&batch, replica, services).await {
            refusals.insert((batch.topic.id, batch.index), error);
        }
    }
    refusals
}

async fn validate(batch: &Arc<SchemaBatch>, replica: &Arc<Replica>, services: &Services) -> Result<(), LogError> {
    let check = || async {
        let batch = batch.clone();
        let replica = replica.clone();
        let checked = tokio::task::spawn_blocking(move || check_batch(&batch, &replica)).await;
        checked.unwrap_or_else(|error| Err(Fault::Invalid(error.to_string())))
    };

    let mut checked = check().await;
    if let Err(Fault::UnknownSchema(_)) = checked {
        if !matches!(tokio::time::timeout(CATCH_UP_TIMEOUT, replica.catch_up(services)).await, Ok(Ok(()))) {
            let message = "the schema registry is not available".to_owned();
            return Err(LogError::Refused { code: ResponseError::NotEnoughReplicas, message });
        }
        checked = check().await;
    }

    checked.map_err(|(Fault::Invalid(message) | Fault::UnknownSchema(message))| LogError::Refused {
        code: ResponseError::InvalidRecord,
        message,
    })
}

fn check_batch(batch: &SchemaBatch, replica: &Replica) -> Result<(), Fault> {
    let header = BatchHeader::parse(&batch.bytes).map_err(RecordError::from)?;
    let mut buffer = Vec::new();
    let plain = records::plain(&header, &batch.bytes, &mut buffer)?;

    // The last ids that were valid for a key and for a value need no further look-up.
    let mut last_valid = [None; 2];
    for (number, record) in records::views(plain, header.count).enumerate() {
        let record = record?;
        let parts = [("key", KEY_HEADER, record.key), ("value", VALUE_HEADER, record.value)];
        for (side, (part, header, data)) in parts.into_iter().enumerate() {
            // Tombstones and missing keys have no schema.
            let (Some(strategy), Some(data)) = (batch.strategies[side], data) else { continue };
            let Some((id, _)) = framing::split(record.header(header).unwrap_or(data)) else {
                return Err(Fault::Invalid(format!(
                    "the {part} of record {number} has no schema id, which the topic requires"
                )));
            };

            if last_valid[side] != Some(id) && !replica.read(|state, _| is_registered(batch, state, id, strategy, part))
            {
                return Err(Fault::UnknownSchema(format!(
                    "the schema of the {part} of record {number} is not registered for this topic"
                )));
            }
            last_valid[side] = Some(id);
        }
    }
    Ok(())
}

fn is_registered(
    batch: &SchemaBatch,
    state: &RegistryState,
    id: SchemaId,
    strategy: SubjectNameStrategy,
    part: &str,
) -> bool {
    state.subjects_of(id).any(|subject| {
        let ending = subject.strip_prefix(batch.topic.name.as_str()).and_then(|rest| rest.strip_prefix('-'));
        match strategy {
            SubjectNameStrategy::TopicName => ending == Some(part),
            SubjectNameStrategy::TopicRecordName => ending.is_some(),
            SubjectNameStrategy::RecordName => true,
        }
    })
}
