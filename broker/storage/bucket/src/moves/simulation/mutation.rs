//! Deliberate violations of the invariants of [`crate::moves`], which the checker has to detect.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutation {
    /// Invariant 1: rows are exported before the bucket has the seal.
    ExportBeforeDurable,
    /// Invariant 1: the catalog finishes a move before the bucket has the import.
    FinishBeforeDurable,
    /// Invariant 2: a repeated move seals a partition that has returned.
    SealsAnyRow,
    /// Invariant 2: a repeated import does not look at sealed rows.
    ImportsAgain,
    /// Invariant 3: the newest sealed row is removed with its loan.
    NewestSealedRowRemoved,
    /// Invariant 4: a sealed row says what it needs.
    SealedRowAnswers,
    /// Invariant 4: a row from before the loan says what it needs.
    OlderRowAnswers,
    /// Invariant 4: a shard without the partition needs nothing.
    MissingRowAnswers,
    /// Invariant 4: an answer does not wait for the bucket.
    AnswerBeforeDurable,
    /// Invariant 4: a loan shrinks at once.
    NoGarbageAge,
    /// Invariant 5: a read below a loan's start begins later.
    ReadSkips,
    /// Invariant 6: a trim deletes batches in their home.
    BorrowerDeletes,
    /// Merges drop the batches of sealed rows.
    LoanDropped,
    /// Compaction does not write the unchanged batches of foreign segments.
    UnchangedBatchesSkipped,
    /// Producers and transactions stay behind.
    StateNotCopied,
    /// The leader epoch is that of the target.
    NoEpochOffset,
    /// The deletion of a topic leaves its sealed rows.
    LoansOfDeletedTopicKept,
}

impl Mutation {
    /// All mutations, each with a part of the violation that it has to cause.
    pub(super) const ALL: [(Self, &str); 17] = [
        (Self::ExportBeforeDurable, "two unsealed rows"),
        (Self::FinishBeforeDurable, "lacks the row"),
        (Self::SealsAnyRow, "sealed without a move"),
        (Self::ImportsAgain, "two unsealed rows"),
        (Self::NewestSealedRowRemoved, "two unsealed rows"),
        (Self::SealedRowAnswers, "is lost"),
        (Self::OlderRowAnswers, "is lost"),
        (Self::MissingRowAnswers, "is lost"),
        (Self::AnswerBeforeDurable, "is lost"),
        (Self::NoGarbageAge, "a read in time fails"),
        (Self::ReadSkips, "a consumer skips"),
        (Self::BorrowerDeletes, "is lost"),
        (Self::LoanDropped, "is lost"),
        (Self::UnchangedBatchesSkipped, "is lost"),
        (Self::StateNotCopied, "state"),
        (Self::NoEpochOffset, "leader epoch"),
        (Self::LoansOfDeletedTopicKept, "is left"),
    ];
}
