//! Encoding of the steps of moves.

use std::collections::HashSet;

use lockgate_cluster_state::CATALOG_SHARD;
use lockgate_log::store::PartitionId;

use super::proto::move_step_request::Move;
use super::{MalformedMessage, PROTOCOL, WireFormat, list, proto, uuid, uuid_bytes};
use crate::limits;
use crate::rpc::{MoveBatch, MoveId, StepResults};

impl WireFormat for MoveBatch {
    type Proto = proto::MoveStepRequest;

    fn encode(&self) -> Self::Proto {
        let Self { catalog_version, source, target, .. } = *self;
        let moves = self
            .moves
            .iter()
            .map(|id| Move {
                topic: uuid_bytes(id.partition.topic),
                partition: id.partition.index,
                number: id.move_number,
            })
            .collect();
        proto::MoveStepRequest { version: PROTOCOL, catalog_version, source, target, moves }
    }

    fn decode(proto: Self::Proto) -> Result<Self, MalformedMessage> {
        let proto::MoveStepRequest { catalog_version, source, target, moves, .. } = proto;
        if source == target || [source, target].contains(&CATALOG_SHARD) {
            return Err(MalformedMessage::new("source", "and target are not two data shards"));
        }

        let moves: Vec<MoveId> = list("moves", moves, limits::MOVES_PER_BATCH, |entry| {
            let partition = PartitionId { topic: uuid("moves", &entry.topic)?, index: entry.partition };
            Ok(MoveId { partition, move_number: entry.number })
        })?;

        let distinct_partitions: HashSet<PartitionId> = moves.iter().map(|id| id.partition).collect();
        if distinct_partitions.len() < moves.len() {
            return Err(MalformedMessage::new("moves", "has a duplicate entry"));
        }
        Ok(Self { catalog_version, source, target, moves })
    }
}

impl WireFormat for StepResults {
    type Proto = proto::MoveStepResponse;

    fn encode(&self) -> Self::Proto {
        let errors = self.results.iter().map(encode_result).collect();
        proto::MoveStepResponse { epoch: self.leader_epoch.cast_unsigned(), errors }
    }

    fn decode(proto: Self::Proto) -> Result<Self, MalformedMessage> {
        let leader_epoch = i32::try_from(proto.epoch).map_err(|_| MalformedMessage::new("epoch", "is too large"))?;
        let results = list("errors", proto.errors, limits::MOVES_PER_BATCH, |reason| Ok(decode_result(reason)))?;
        Ok(Self { leader_epoch, results })
    }
}

/// Encodes the result of one move: an empty text for success, and otherwise the reason for the failure.
fn encode_result(result: &Result<(), String>) -> String {
    match result {
        Ok(()) => String::new(),
        // An empty text would mean success.
        Err(reason) if reason.is_empty() => "failed".to_owned(),
        Err(reason) => reason.clone(),
    }
}

fn decode_result(reason: String) -> Result<(), String> {
    if reason.is_empty() { Ok(()) } else { Err(reason) }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use rand::RngExt;
    use rand::rngs::StdRng;
    use uuid::Uuid;

    use super::*;

    fn batch(rng: &mut StdRng, count: usize) -> MoveBatch {
        let one = |_| MoveId {
            partition: PartitionId { topic: Uuid::from_u128(rng.random()), index: rng.random() },
            move_number: rng.random(),
        };
        let moves = (0..count).map(one).collect();
        MoveBatch { catalog_version: rng.random(), source: rng.random_range(1..9), target: 9, moves }
    }

    #[test]
    fn random_batches_round_trip_and_damaged_ones_do_not_panic() {
        for seed in 0..200 {
            let mut rng = lockgate_seed::rng(seed);
            let batch = batch(&mut rng, seed as usize % 5);
            assert_eq!(MoveBatch::decode(batch.encode()), Ok(batch.clone()), "seed {seed}");
            let mut bytes = batch.encode().encode_to_vec();
            let at = rng.random_range(0..bytes.len());
            bytes[at] = rng.random();
            if let Ok(Ok(decoded)) = proto::MoveStepRequest::decode(&bytes[..]).map(MoveBatch::decode) {
                assert_ne!(decoded.source, decoded.target, "seed {seed}");
            }
        }
    }

    #[test]
    fn contradictory_and_oversized_batches_are_refused() {
        let mut rng = lockgate_seed::rng(1);
        let valid = batch(&mut rng, 1);
        for invalid in [
            MoveBatch { source: valid.target, ..valid.clone() },
            MoveBatch { target: CATALOG_SHARD, ..valid.clone() },
            MoveBatch { moves: valid.moves.repeat(2), ..valid.clone() },
            batch(&mut rng, limits::MOVES_PER_BATCH + 1),
        ] {
            assert!(MoveBatch::decode(invalid.encode()).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn error_without_a_reason_stays_an_error() {
        let results =
            StepResults { leader_epoch: 7, results: vec![Ok(()), Err("full".to_owned()), Err(String::new())] };
        let expected = vec![Ok(()), Err("full".to_owned()), Err("failed".to_owned())];
        assert_eq!(StepResults::decode(results.encode()), Ok(StepResults { leader_epoch: 7, results: expected }));
    }
}
