//! Acknowledgements. Those of one request for one partition are checked first, and then applied together.

use std::ops::Range;
use std::time::Instant;

use thiserror::Error;

use crate::state::partition::{DeliveryConfig, SharePartition, give_up, release};
use crate::state::snapshot::DeadLetterCause;
use crate::state::window::{Delivery, State, len};

/// What a member reports about a record. The values are those of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

impl AcknowledgeType {
    fn from_id(id: i8) -> Option<Self> {
        [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew].into_iter().find(|kind| *kind as i8 == id)
    }
}

/// An acknowledgement batch as a client sent it.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement<'a> {
    pub first_offset: i64,
    pub last_offset: i64,
    /// One [`AcknowledgeType`] for all offsets, or one for each.
    pub types: &'a [i8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AcknowledgeError {
    #[error("the acknowledgement at offset {0} is out of order; offsets must ascend and must not overlap")]
    Order(i64),
    #[error("the acknowledgement at offset {0} must have one type, or one for each offset")]
    TypeCount(i64),
    #[error("unknown acknowledge type {0}")]
    UnknownType(i8),
    #[error("offset {0} has not been delivered")]
    NotDelivered(i64),
    #[error("offset {0} is not acquired by this member; its lock may have timed out (share.record.lock.duration.ms)")]
    NotHeld(i64),
    #[error("the group does not allow renewing locks (share.renew.acknowledge.enable)")]
    RenewalDisabled,
}

impl AcknowledgeError {
    /// Whether Kafka answers INVALID_REQUEST. Otherwise it answers INVALID_RECORD_STATE.
    pub fn is_invalid_request(self) -> bool {
        match self {
            Self::Order(_) | Self::TypeCount(_) | Self::UnknownType(_) | Self::NotDelivered(_) => true,
            Self::NotHeld(_) | Self::RenewalDisabled => false,
        }
    }
}

impl SharePartition {
    /// Applies all acknowledgements or none. Offsets below the start offset are ignored, as in Kafka.
    ///
    /// The caller must not tell the client of a success before the state after this call is stored, even if the call did not change it.
    pub fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &[Acknowledgement<'_>],
        config: &DeliveryConfig,
        now: Instant,
    ) -> Result<(), AcknowledgeError> {
        check_form(acknowledgements)?;

        let start_offset = self.window.start();
        let mut changes = Vec::new();
        for acknowledgement in acknowledgements {
            if acknowledgement.last_offset < start_offset {
                continue;
            }
            self.check_holder(member, acknowledgement)?;
            changes.extend(runs(acknowledgement).filter(|(offsets, _)| offsets.end > start_offset));
        }
        if !config.renewal && changes.iter().any(|(_, kind)| *kind == AcknowledgeType::Renew) {
            return Err(AcknowledgeError::RenewalDisabled);
        }

        self.window.change(&changes, |span, kind| match kind {
            AcknowledgeType::Gap => span.delivery = Delivery::FINISHED,
            AcknowledgeType::Accept => {
                self.counters.get_or_insert_default().accepted += len(&span.offsets) as u64;
                span.delivery = Delivery::FINISHED;
            }
            AcknowledgeType::Release => release(span, config, self.counters.get_or_insert_default(), now),
            AcknowledgeType::Reject => {
                let counters = self.counters.get_or_insert_default();
                counters.rejected += len(&span.offsets) as u64;
                give_up(span, DeadLetterCause::Rejected, config, counters);
            }
            AcknowledgeType::Renew => {
                if let State::Acquired { until, .. } = &mut span.delivery.state {
                    *until = now + config.lock_duration;
                }
            }
        });

        // Locks are not stored, so a renewal needs no write.
        let has_only_renewals = changes.iter().all(|(_, kind)| *kind == AcknowledgeType::Renew);
        if !has_only_renewals {
            self.is_changed = true;
        }
        Ok(())
    }

    /// Fails unless the member holds the lock of every acknowledged offset from the start offset on.
    fn check_holder(&self, member: &str, acknowledgement: &Acknowledgement<'_>) -> Result<(), AcknowledgeError> {
        let first = acknowledgement.first_offset.max(self.window.start());
        let last = acknowledgement.last_offset;
        if self.window.spans().is_empty() {
            return Err(AcknowledgeError::NotHeld(first));
        }
        if last >= self.window.end() {
            return Err(AcknowledgeError::NotDelivered(last));
        }

        let mut spans = self.window.spans_from(first).iter().take_while(|span| span.offsets.start <= last);
        match spans.find(|span| !span.delivery.is_held_by(member)) {
            Some(span) => Err(AcknowledgeError::NotHeld(span.offsets.start.max(first))),
            None => Ok(()),
        }
    }
}

/// Makes the checks that do not depend on the state: the order of the offsets, and the number and values of the types.
fn check_form(acknowledgements: &[Acknowledgement<'_>]) -> Result<(), AcknowledgeError> {
    // Starting at -1 also refuses negative offsets.
    let mut previous_last_offset = -1;
    for &Acknowledgement { first_offset, last_offset, types } in acknowledgements {
        if first_offset <= previous_last_offset || last_offset < first_offset {
            return Err(AcknowledgeError::Order(first_offset));
        }
        // The number of offsets is `last_offset - first_offset + 1`. That could overflow, so the 1 is moved to the other side.
        let has_type_for_each_offset = types.len() as i64 - 1 == last_offset - first_offset;
        if types.len() != 1 && !has_type_for_each_offset {
            return Err(AcknowledgeError::TypeCount(first_offset));
        }
        if let Some(&unknown) = types.iter().find(|id| AcknowledgeType::from_id(**id).is_none()) {
            return Err(AcknowledgeError::UnknownType(unknown));
        }
        previous_last_offset = last_offset;
    }
    Ok(())
}

/// Splits an acknowledgement that has been checked into runs of neighboring offsets with the same type.
fn runs(acknowledgement: &Acknowledgement<'_>) -> impl Iterator<Item = (Range<i64>, AcknowledgeType)> {
    let Acknowledgement { first_offset, last_offset, types } = *acknowledgement;
    let has_one_type_for_all = types.len() == 1;

    let mut run_start = first_offset;
    types.chunk_by(|a, b| a == b).filter_map(move |equal_types| {
        let run_end = if has_one_type_for_all { last_offset + 1 } else { run_start + equal_types.len() as i64 };
        let offsets = run_start..run_end;
        run_start = run_end;

        // `check_form` has refused unknown types, so no run is dropped here.
        let kind = AcknowledgeType::from_id(equal_types[0])?;
        Some((offsets, kind))
    })
}
