//! The lines that `lockgate produce` has not written, so that a user can send exactly those again.

use std::ops::Range;

#[derive(Default)]
pub(super) struct MissingLines {
    refused: Vec<Range<u64>>,
    with_unknown_outcome: Vec<Range<u64>>,
    /// Lines count from 1, so it is 0 before the first.
    pub(super) last_sent_line: u64,
    /// Whether sending has stopped before the end of the input.
    pub(super) has_stopped_early: bool,
}

impl MissingLines {
    /// Lines must be added in ascending order, so that neighbours form a range.
    pub(super) fn add_refused(&mut self, line: u64) {
        push(&mut self.refused, line);
    }

    pub(super) fn add_unknown(&mut self, line: u64) {
        push(&mut self.with_unknown_outcome, line);
    }

    pub(super) fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        if !self.refused.is_empty() {
            sentences.push(format!("Lines not written: {}.", list(&self.refused)));
        }
        if !self.with_unknown_outcome.is_empty() {
            sentences.push(format!(
                "Lines with unknown outcome: {}. Check the topic before retrying.",
                list(&self.with_unknown_outcome)
            ));
        }
        if self.has_stopped_early && self.last_sent_line > 0 {
            sentences.push(format!("Nothing after line {} was sent.", self.last_sent_line));
        }
        sentences
    }
}

fn push(ranges: &mut Vec<Range<u64>>, line: u64) {
    match ranges.last_mut() {
        Some(last) if last.end == line => last.end += 1,
        _ => ranges.push(line..line + 1),
    }
}

/// Formats line numbers like `3, 7-9`.
fn list(ranges: &[Range<u64>]) -> String {
    let mut parts = Vec::new();
    for range in ranges {
        let last = range.end - 1;
        parts.push(if range.start == last { last.to_string() } else { format!("{}-{last}", range.start) });
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_join_neighbours_and_keep_unknown_outcomes_apart() {
        let mut missing = MissingLines { last_sent_line: 9, has_stopped_early: true, ..MissingLines::default() };
        for line in [1, 3, 4, 5] {
            missing.add_refused(line);
        }
        missing.add_unknown(6);
        assert_eq!(
            missing.sentences().join(" "),
            "Lines not written: 1, 3-5. Lines with unknown outcome: 6. Check the topic before retrying. Nothing after line 9 \
             was sent."
        );
    }
}
