//! Refuses records without a registered schema, in topics that are configured to validate them. Only the schema id is checked,
//! not whether the data conforms to the schema.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::topic_config::{SchemaValidation, SubjectNameStrategy};
use lockgate_log::LogError;
use lockgate_log::header::BatchHeader;
use lockgate_log::records::{self, RecordError, RecordView};
use lockgate_schema_formats::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_services::Services;
use lockgate_services::schemas::{SchemaBatch, SchemaRefusals};
use tokio::sync::Semaphore;

use crate::Replica;
use crate::model::RegistryState;

/// How long a validation waits for the replica. The producer repeats its request if the registry takes longer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// One check for each core runs at a time, because each has its batch in memory decompressed, which may be many times its request.
static TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// Why a batch is refused, with the message for the producer.
enum Fault {
    Invalid(String),
    /// The replica lacks the schema, which may have been registered a moment ago at another broker.
    UnknownSchema(String),
}

impl From<RecordError> for Fault {
    fn from(error: RecordError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Validates the batches, and returns the errors of the refused ones by topic and partition.
pub(crate) async fn refusals(replica: &Arc<Replica>, services: &Services, batches: Vec<SchemaBatch>) -> SchemaRefusals {
    let mut refusals = SchemaRefusals::new();
    for batch in batches.into_iter().map(Arc::new) {
        if let Err(error) = validate(&batch, replica, services).await {
            refusals.insert((batch.topic.id, batch.index), error);
        }
    }
    refusals
}

/// Checks a batch against the replica. If a schema is unknown, the replica catches up, and the batch is checked once more.
async fn validate(batch: &Arc<SchemaBatch>, replica: &Arc<Replica>, services: &Services) -> Result<(), LogError> {
    let mut verdict = check_on_blocking_thread(batch.clone(), replica.clone()).await;
    if let Err(Fault::UnknownSchema(_)) = verdict {
        let catch_up = tokio::time::timeout(CATCH_UP_TIMEOUT, replica.catch_up(services));
        let is_caught_up = matches!(catch_up.await, Ok(Ok(())));
        if !is_caught_up {
            // Producers retry after this error code.
            let message = "the schema registry is not available".to_owned();
            return Err(LogError::Refused { code: ResponseError::NotEnoughReplicas, message });
        }
        verdict = check_on_blocking_thread(batch.clone(), replica.clone()).await;
    }

    match verdict {
        Ok(()) => Ok(()),
        Err(Fault::Invalid(message) | Fault::UnknownSchema(message)) => {
            Err(LogError::Refused { code: ResponseError::InvalidRecord, message })
        }
    }
}

async fn check_on_blocking_thread(batch: Arc<SchemaBatch>, replica: Arc<Replica>) -> Result<(), Fault> {
    // This cannot fail, because the semaphore is never closed.
    let turn = TURNS.acquire().await;
    let task = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        check_batch(&batch, &replica)
    });
    task.await.unwrap_or_else(|error| Err(Fault::Invalid(error.to_string())))
}

#[derive(Clone, Copy)]
enum Part {
    Key,
    Value,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The record header that may have the schema's id, instead of the part itself.
    fn id_header(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }
}

/// The check of one part of all records in a batch.
struct PartCheck {
    part: Part,
    /// `None` if the topic does not validate this part.
    strategy: Option<SubjectNameStrategy>,
    /// The id that was last found to be valid, which needs no further look-up.
    last_valid_id: Option<SchemaId>,
}

impl PartCheck {
    /// Checks this part of the record with the index `record_index` in its batch. `data` is the record's key or value.
    fn check(
        &mut self,
        data: Option<&[u8]>,
        record: &RecordView<'_>,
        record_index: usize,
        batch: &SchemaBatch,
        replica: &Replica,
    ) -> Result<(), Fault> {
        let Some(strategy) = self.strategy else { return Ok(()) };
        // Tombstones and missing keys have no schema.
        let Some(data) = data else { return Ok(()) };

        let part = self.part.name();
        let bytes_with_id = record.header(self.part.id_header()).unwrap_or(data);
        let Some((id, _payload)) = framing::split(bytes_with_id) else {
            return Err(Fault::Invalid(format!(
                "the {part} of record {record_index} has no schema id, which the topic requires"
            )));
        };

        let is_valid =
            self.last_valid_id == Some(id) || replica.read(|state, _| is_registered(batch, state, id, strategy, part));
        if !is_valid {
            return Err(Fault::UnknownSchema(format!(
                "the schema of the {part} of record {record_index} is not registered for this topic"
            )));
        }
        self.last_valid_id = Some(id);
        Ok(())
    }
}

fn check_batch(batch: &SchemaBatch, replica: &Replica) -> Result<(), Fault> {
    let header = BatchHeader::parse(&batch.bytes).map_err(RecordError::from)?;
    let mut buffer = Vec::new();
    let uncompressed_records = records::plain(&header, &batch.bytes, &mut buffer)?;

    let SchemaValidation { key_strategy, value_strategy } = batch.validation;
    let mut keys = PartCheck { part: Part::Key, strategy: key_strategy, last_valid_id: None };
    let mut values = PartCheck { part: Part::Value, strategy: value_strategy, last_valid_id: None };

    for (record_index, record) in records::views(uncompressed_records, header.count).enumerate() {
        let record = record?;
        keys.check(record.key, &record, record_index, batch, replica)?;
        values.check(record.value, &record, record_index, batch, replica)?;
    }
    Ok(())
}

/// Whether the schema is in a subject that the strategy allows for this topic and part.
fn is_registered(
    batch: &SchemaBatch,
    state: &RegistryState,
    id: SchemaId,
    strategy: SubjectNameStrategy,
    part: &str,
) -> bool {
    state.subjects_of(id).any(|subject| {
        let suffix = subject.strip_prefix(batch.topic.name.as_str()).and_then(|rest| rest.strip_prefix('-'));
        match strategy {
            SubjectNameStrategy::TopicName => suffix == Some(part),
            SubjectNameStrategy::TopicRecordName => suffix.is_some(),
            SubjectNameStrategy::RecordName => true,
        }
    })
}
