//! A transaction that stays open until the test ends it, on a single broker of Lockgate or of Apache Kafka 2.8 or newer.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::StrBytes;

use crate::arguments::{ABORT, ApiVersion, COMMIT, PartitionIndex, RecordCount};
use crate::batch::now_ms;
use crate::records::{Record, Sender, encode};
use crate::requests::{
    ACKS_ALL, add_to_transaction, end_transaction, init_transactions, produce_request, produced, transactional_id,
};
use crate::until;
use crate::wire::{Connection, check};

const TIMEOUT: Duration = Duration::from_secs(300);
/// The key type of transactional ids.
const TRANSACTION: i8 = 1;
/// The newest version of Produce that Apache Kafka 2.8 supports.
const PRODUCE: i16 = 9;
const RETRIABLE: [ResponseError; 5] = [
    ResponseError::CoordinatorLoadInProgress,
    ResponseError::CoordinatorNotAvailable,
    ResponseError::NotCoordinator,
    ResponseError::UnknownTopicOrPartition,
    ResponseError::NotLeaderOrFollower,
];

pub struct Transaction {
    connection: Connection,
    id: String,
    producer: (i64, i16),
}

impl Transaction {
    /// Writes `count` records with the values `ID INDEX` to partition 0. `broker`: a listener without TLS.
    pub fn open(broker: SocketAddr, id: &str, topic: &str, count: impl Into<RecordCount>) -> Result<Self> {
        let RecordCount(count) = count.into();
        let mut connection = Connection::plain(broker)?;
        // The first lookup of a coordinator creates its internal topic, which takes a while.
        let key = StrBytes::from_string(id.to_owned());
        let wanted = FindCoordinatorRequest::default().with_key_type(TRANSACTION).with_key(key);
        retry("FindCoordinator", || Ok((connection.call(&wanted, ApiVersion(2))?.error_code, ())))?;
        let producer = retry("InitProducerId", || init_transactions(&mut connection, id))?;
        let mut transaction = Self { connection, id: id.to_owned(), producer };
        transaction.write(topic, count).map(|()| transaction)
    }

    /// Writes `count` records to partition 0 of this topic, in the same transaction.
    pub fn write(&mut self, topic: &str, count: impl Into<RecordCount>) -> Result<()> {
        let RecordCount(count) = count.into();
        let connection = &mut self.connection;
        let id = self.id.as_str();
        let producer = self.producer;
        retry("AddPartitionsToTxn", || Ok((add_to_transaction(connection, id, producer, topic)?, ())))?;

        let record = |index| Record {
            timestamp: now_ms(),
            key: None,
            value: Some(format!("{id} {index}").into()),
            headers: vec![("transaction".into(), Some(id.to_owned().into()))],
        };
        let records: Vec<_> = (0..count).map(record).collect();
        let (producer_id, producer_epoch) = producer;
        let sender = Sender { producer_id, producer_epoch, base_sequence: 0, transactional: true };
        let mut request = produce_request(topic, PartitionIndex(0), ACKS_ALL, encode(&records, sender));
        request.transactional_id = Some(transactional_id(id));
        retry("Produce", || produced(&connection.call(&request, PRODUCE)?)).map(drop)
    }

    pub fn commit(self) -> Result<()> {
        self.end(COMMIT)
    }

    pub fn abort(self) -> Result<()> {
        self.end(ABORT)
    }

    pub fn end(mut self, commit: bool) -> Result<()> {
        check(end_transaction(&mut self.connection, &self.id, self.producer, commit)?, "EndTxn")
    }
}

/// `send` returns an error code and a result.
fn retry<T>(api: &str, mut send: impl FnMut() -> Result<(i16, T)>) -> Result<T> {
    let (code, result) = until(TIMEOUT, &format!("{api} succeeds"), || match send() {
        Ok((code, _)) if RETRIABLE.iter().any(|error| error.code() == code) => None,
        answer => Some(answer),
    })??;
    check(code, api).map(|()| result)
}
