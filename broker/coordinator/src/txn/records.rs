//! Records of `__transaction_state`, in Kafka's format: keys are `TransactionLogKey` version 0, values
//! `TransactionLogValue` version 1. Version 0 is only read.

use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::state::{Transaction, TransactionPartitions, TransactionStatus};
use crate::runtime::records::{FLEXIBLE, NOT_FLEXIBLE, RecordError, RecordReader, RecordWriter};

const KEY_VERSION: i16 = 0;
/// No version of the key is flexible, so this is above all of them.
const FIRST_FLEXIBLE_KEY_VERSION: i16 = i16::MAX;
const VALUE_VERSION: i16 = 1;
const FIRST_FLEXIBLE_VALUE_VERSION: i16 = 1;
const NO_PRODUCER_ID: i64 = -1;

const PREVIOUS_PRODUCER_ID_TAG: u32 = 0;
const NEXT_PRODUCER_ID_TAG: u32 = 1;
const CLIENT_VERSION_TAG: u32 = 2;

pub(super) fn encode_key(id: &str) -> Bytes {
    let mut key = RecordWriter::with_version(KEY_VERSION, NOT_FLEXIBLE);
    key.put_string(id);
    key.finish()
}

pub(super) fn decode_key(key: Bytes) -> Result<Arc<str>, RecordError> {
    let (mut key, _version) = RecordReader::with_version(key, KEY_VERSION, FIRST_FLEXIBLE_KEY_VERSION)?;
    let id = key.read_string()?;
    key.finish()?;
    Ok(id)
}

pub fn encode_value(transaction: &Transaction) -> Bytes {
    let mut value = RecordWriter::with_version(VALUE_VERSION, FLEXIBLE);
    value.put_i64(transaction.producer_id);
    value.put_i16(transaction.epoch);
    value.put_i32(transaction.timeout_ms);
    value.put_i8(transaction.status as i8);
    match transaction.status {
        TransactionStatus::Empty | TransactionStatus::Dead => value.put_null_array(),
        _ => put_partitions(&mut value, &transaction.partitions),
    }
    value.put_i64(transaction.updated_ms);
    value.put_i64(transaction.started_ms);
    value.put_tagged_fields(&tagged_fields(transaction));
    value.finish()
}

fn put_partitions(value: &mut RecordWriter, partitions: &TransactionPartitions) {
    value.put_array_len(partitions.len());
    for (topic, indexes) in partitions {
        value.put_string(topic);
        value.put_array_len(indexes.len());
        for index in indexes {
            value.put_i32(*index);
        }
        value.put_tagged_fields(&[]);
    }
}

fn tagged_fields(transaction: &Transaction) -> Vec<(u32, Bytes)> {
    let mut fields = Vec::new();
    if let Some(id) = transaction.previous_producer_id {
        fields.push((PREVIOUS_PRODUCER_ID_TAG, Bytes::copy_from_slice(&id.to_be_bytes())));
    }
    if let Some(id) = transaction.next_producer_id {
        fields.push((NEXT_PRODUCER_ID_TAG, Bytes::copy_from_slice(&id.to_be_bytes())));
    }
    if transaction.client_version > 0 {
        fields.push((CLIENT_VERSION_TAG, Bytes::copy_from_slice(&transaction.client_version.to_be_bytes())));
    }
    fields
}

pub fn decode_value(value: Bytes) -> Result<Transaction, RecordError> {
    let (mut value, _) = RecordReader::with_version(value, VALUE_VERSION, FIRST_FLEXIBLE_VALUE_VERSION)?;
    let producer_id = value.read_i64()?;
    let epoch = value.read_i16()?;
    let timeout_ms = value.read_i32()?;
    let status_code = value.read_i8()?;
    let status = TransactionStatus::from_code(status_code).ok_or(RecordError::UnknownTransactionStatus(status_code))?;
    let partitions = read_partitions(&mut value)?;

    let mut transaction = Transaction {
        producer_id,
        epoch,
        timeout_ms,
        status,
        partitions,
        updated_ms: value.read_i64()?,
        started_ms: value.read_i64()?,
        // The other fields get their defaults. Those that are tagged are read below.
        ..Transaction::new(producer_id, timeout_ms, 0)
    };

    value.read_tagged_fields(|tag, field| read_tagged_field(&mut transaction, tag, field))?;
    value.finish()?;
    Ok(transaction)
}

fn read_partitions(value: &mut RecordReader) -> Result<TransactionPartitions, RecordError> {
    let topics = value.read_nullable_array(|value| {
        let topic = value.read_string()?;
        let indexes = value.read_nullable_array(RecordReader::read_i32)?;
        value.skip_tagged_fields()?;
        Ok((topic, indexes))
    })?;

    let mut partitions = TransactionPartitions::new();
    for (topic, indexes) in topics {
        partitions.entry(topic).or_default().extend(indexes);
    }
    Ok(partitions)
}

fn read_tagged_field(transaction: &mut Transaction, tag: u32, mut field: Bytes) -> Result<(), RecordError> {
    match tag {
        PREVIOUS_PRODUCER_ID_TAG => transaction.previous_producer_id = read_producer_id(field)?,
        NEXT_PRODUCER_ID_TAG => transaction.next_producer_id = read_producer_id(field)?,
        CLIENT_VERSION_TAG => transaction.client_version = field.try_get_i16().map_err(|_| RecordError::TooShort)?,
        _ => {}
    }
    Ok(())
}

fn read_producer_id(mut field: Bytes) -> Result<Option<i64>, RecordError> {
    let id = field.try_get_i64().map_err(|_| RecordError::TooShort)?;
    Ok(if id == NO_PRODUCER_ID { None } else { Some(id) })
}

/// Entry point for `fuzz/`: any bytes are decoded or refused, without a panic.
#[cfg(fuzzing)]
pub fn fuzz(key: Bytes, value: Bytes) {
    let _ = decode_key(key);
    if let Ok(transaction) = decode_value(value) {
        assert_eq!(decode_value(encode_value(&transaction)).map(|again| again.status), Ok(transaction.status));
    }
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};
    use rand::RngExt;

    use super::*;

    fn sample() -> Transaction {
        let partitions = [(Arc::from("orders"), [0, 3].into()), (Arc::from("__consumer_offsets"), [7].into())];
        Transaction {
            epoch: 3,
            status: TransactionStatus::PrepareCommit,
            partitions: partitions.into(),
            started_ms: 5,
            updated_ms: 9,
            previous_producer_id: Some(4),
            next_producer_id: Some(12),
            client_version: 2,
            ..Transaction::new(11, 60_000, 0)
        }
    }

    #[test]
    fn values_round_trip() {
        let bare = Transaction { previous_producer_id: None, next_producer_id: None, client_version: 0, ..sample() };
        for transaction in [sample(), bare, Transaction::new(1, 2, 3)] {
            assert_eq!(decode_value(encode_value(&transaction)), Ok(transaction));
        }
        assert_eq!(decode_key(encode_key("my-id")).as_deref(), Ok("my-id"));
    }

    #[test]
    fn values_of_version_0_are_decoded() {
        let mut value = BytesMut::new();
        value.put_i16(0);
        value.put_i64(11);
        value.put_i16(3);
        value.put_i32(60_000);
        value.put_i8(1);
        value.put_i32(1);
        value.put_i16(1);
        value.put_slice(b"t");
        value.put_i32(2);
        value.put_i32(4);
        value.put_i32(5);
        value.put_i64(9);
        value.put_i64(5);
        let decoded = decode_value(value.freeze()).expect("a value");
        assert_eq!(decoded.status, TransactionStatus::Ongoing);
        assert_eq!(decoded.partitions[&Arc::from("t")], [4, 5].into());
    }

    #[test]
    fn damaged_values_are_errors() {
        let whole = encode_value(&sample());
        for len in 0..whole.len() {
            assert!(decode_value(whole.slice(..len)).is_err());
        }
        let mut rng = lockgate_seed::rng(1);
        for _ in 0..20_000 {
            let mut bytes = whole.to_vec();
            for _ in 0..3 {
                let at = rng.random_range(0..bytes.len());
                bytes[at] = rng.random();
            }
            let _ = decode_value(Bytes::from(bytes));
        }
    }
}
