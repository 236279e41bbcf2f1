//! Deliberate violations of the invariants of [`crate::objects`], which the checker has to detect.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutation {
    /// Invariant 1: SlateDB gets the rows of a group during its uploads.
    RowsBeforeUpload,
    /// Invariant 2: the names of a new owner do not have its own epoch.
    NamesReused,
    /// Invariant 2: a group is written although its upload has failed.
    FailedUploadIgnored,
    /// Invariant 3: an owner also deletes the objects of later owners.
    LaterOwnersSwept,
    /// Invariant 3: the bound includes objects whose rows are on their way.
    UploadsSwept,
    /// Invariant 4: a log start counts before it is durable.
    TrimCountsEarly,
    /// Invariant 4: a replacement counts before it is durable.
    ReplacementCountsEarly,
    /// Invariant 4: the removal of rows goes through a journal that lacks the replacement.
    RowsJournaled,
    /// Invariant 4: a dead object is deleted at once.
    NoGarbageAge,
    /// Invariant 5: a read skips the batches of a missing object.
    MissingObjectSkipped,
    /// A scan that fails returns no rows.
    FailedScanIsEmpty,
    /// Orphans are not searched for.
    NothingListed,
}

impl Mutation {
    /// All mutations, each with a part of the violation that it has to cause.
    pub(super) const ALL: [(Self, &str); 12] = [
        (Self::RowsBeforeUpload, "is missing"),
        (Self::NamesReused, "has other bytes"),
        (Self::FailedUploadIgnored, "is missing"),
        (Self::LaterOwnersSwept, "is missing"),
        (Self::UploadsSwept, "is missing"),
        (Self::TrimCountsEarly, "is missing"),
        (Self::ReplacementCountsEarly, "is missing"),
        (Self::RowsJournaled, "is missing"),
        (Self::NoGarbageAge, "during a read"),
        (Self::MissingObjectSkipped, "a consumer gets"),
        (Self::FailedScanIsEmpty, "is missing"),
        (Self::NothingListed, "is left"),
    ];
}
