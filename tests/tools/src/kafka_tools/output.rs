//! The output of tools, line by line: placeholders for values that differ between brokers and runs, and the differences
//! between two outputs.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::differential::peer::PRODUCER_ID_STEP;

static PRODUCER_ID: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b[0-9]{14,15}\b").expect("a good pattern"));

/// Patterns with the placeholders for their matches.
static PLACEHOLDERS: LazyLock<Vec<(Regex, &'static str)>> = LazyLock::new(|| {
    let table = [
        (r"[ \t]+", " "),
        // Messages have different texts. Only their presence and the error name are compared.
        (r"(errors\.[A-Za-z]+Exception): .+", "$1: <message>"),
        (r"^(Error while executing [a-z]+ command) ?: .+", "$1: <message>"),
        // Ids that are 16 bytes in base64.
        (r"(TopicId: |Cluster ID: )[A-Za-z0-9_-]{22}", "$1<id>"),
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<uuid>"),
        (r#"("avg_throughput":)[0-9.E-]+"#, "$1<figure>"),
        // Milliseconds since 1970, from 2020 on.
        (r"\b(1[6-9]|[2-9][0-9])[0-9]{11}\b", "<time>"),
        (r"\b20[0-9]{2}-[01][0-9]-[0-3][0-9][T ][0-2][0-9]:[0-5][0-9]:[0-5][0-9][:.,][0-9]{3}\b", "<time>"),
        // Settings that differ between the two brokers.
        (
            r"^( (?:(?:advertised\.)?listeners|listener\.security\.protocol\.map|log\.dirs|sasl\.enabled\.mechanisms|super\.users)=).*",
            "$1<setup>",
        ),
        (r#"("logDir":)"[^"]*""#, "$1<folder>"),
        // The duration of a transaction, after its timeout and its start time.
        (r"( 900000 <time> )[0-9]+", "$1<age>"),
        // The finalized feature levels.
        (r"( Epoch: )[0-9]+$", "$1<epoch>"),
    ];
    table.into_iter().map(|(pattern, with)| (Regex::new(pattern).expect("a good pattern"), with)).collect()
});

/// The lines without values that have to differ and without the tools' own stack traces. Columns are as wide as their
/// longest entry, so runs of spaces count as one.
pub(super) fn lines(text: &str, own: &[(&str, &str)]) -> Vec<String> {
    let renumber = |id: &Captures| (id[0].parse::<i64>().expect("15 digits fit") % PRODUCER_ID_STEP).to_string();
    let mut text = PRODUCER_ID.replace_all(text, renumber).into_owned();
    for (value, placeholder) in own {
        text = match value.parse::<u16>() {
            // The digits of a port may also be part of a time or of a size.
            Ok(port) => {
                Regex::new(&format!(r"\b{port}\b")).expect("digits").replace_all(&text, *placeholder).into_owned()
            }
            Err(_) => text.replace(value, placeholder),
        };
    }
    let plain = |line: &str| {
        PLACEHOLDERS
            .iter()
            .fold(Cow::from(line), |line, (pattern, with)| Cow::from(pattern.replace_all(&line, *with).into_owned()))
            .trim_end()
            .to_owned()
    };
    // The order of quotas in the output depends on a hash map.
    let ordered = |line: String| match line.strip_prefix("Quota configs for").and_then(|rest| rest.split_once(" are "))
    {
        Some((whose, quotas)) => {
            let mut quotas: Vec<_> = quotas.split(", ").collect();
            quotas.sort_unstable();
            format!("Quota configs for{whose} are {}", quotas.join(", "))
        }
        None => line,
    };
    let traced = |line: &&str| line.starts_with("\tat ") || line.starts_with("\t... ");
    // A new member gets one first if the coordinator does not know the topic yet.
    let is_empty_assignment = |line: &&str| line.ends_with(r#""name":"partitions_assigned","partitions":[]}"#);
    text.lines()
        .filter(|line| !traced(line) && !is_empty_assignment(line))
        .map(plain)
        .map(ordered)
        .filter(|line| !line.is_empty())
        .collect()
}

/// The differences between two outputs: lines that only one has, in their order. Lines about the same setting are
/// paired, and otherwise lines at the same place.
pub(super) fn differing(kafka: &[String], lockgate: &[String]) -> Vec<(Option<String>, Option<String>)> {
    let common = common(kafka, lockgate);
    let mut found = Vec::new();
    let mut one = 0;
    let mut other = 0;
    for (next_one, next_other) in common.into_iter().chain([(kafka.len(), lockgate.len())]) {
        found.extend(beside(&kafka[one..next_one], &lockgate[other..next_other]));
        one = next_one + 1;
        other = next_other + 1;
    }
    found
}

fn beside(kafka: &[String], lockgate: &[String]) -> Vec<(Option<String>, Option<String>)> {
    let setting = |line: &str| line.split_once('=').map(|(setting, _)| setting.to_owned());
    let mut found = Vec::new();
    let mut left = Vec::new();
    let mut rest = lockgate.to_vec();
    for line in kafka {
        match rest.iter().position(|other| setting(other).is_some_and(|name| setting(line) == Some(name))) {
            Some(at) => found.push((Some(line.clone()), Some(rest.remove(at)))),
            None => left.push(line.clone()),
        }
    }
    let places = left.len().max(rest.len());
    found.extend((0..places).map(|at| (left.get(at).cloned(), rest.get(at).cloned())));
    found
}

/// Indexes of a longest common subsequence.
fn common(one: &[String], other: &[String]) -> Vec<(usize, usize)> {
    let mut longest = vec![vec![0u32; other.len() + 1]; one.len() + 1];
    for at in (0..one.len()).rev() {
        for there in (0..other.len()).rev() {
            longest[at][there] = if one[at] == other[there] {
                longest[at + 1][there + 1] + 1
            } else {
                longest[at + 1][there].max(longest[at][there + 1])
            };
        }
    }
    let mut at = 0;
    let mut there = 0;
    let mut pairs = Vec::new();
    while at < one.len() && there < other.len() {
        if one[at] == other[there] {
            pairs.push((at, there));
            at += 1;
            there += 1;
        } else if longest[at + 1][there] >= longest[at][there + 1] {
            at += 1;
        } else {
            there += 1;
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalized_output_omits_values_of_run() {
        let text =
            "Topic: t\tTopicId: dF7nsD2fQXeRq1XzZ3m0_g\tPartitionCount: 3\n\nat localhost:1234  x\n1733000000000 12\n";
        let expected = ["Topic: t TopicId: <id> PartitionCount: 3", "at <broker> x", "<time> 12"];
        assert_eq!(lines(text, &[("localhost:1234", "<broker>")]), expected);
        assert_eq!(lines("port 20000, 7200000 ms", &[("20000", "<port>")]), ["port <port>, 7200000 ms"]);
        let refusal = "o.a.k.common.errors.InvalidTopicException: topic `a b`\n\tat java.base/java.lang.X\n";
        assert_eq!(lines(refusal, &[]), ["o.a.k.common.errors.InvalidTopicException: <message>"]);
        assert_eq!(
            lines("Quota configs for user-principal 'u' are b=2.0, a=1.5", &[]),
            ["Quota configs for user-principal 'u' are a=1.5, b=2.0"]
        );
    }

    #[test]
    fn compare_returns_different_lines_only() {
        let text = |lines: &[&str]| lines.iter().map(ToString::to_string).collect::<Vec<_>>();
        let listed = |one: &[&str], other: &[&str]| differing(&text(one), &text(other));
        let some = |line: &str| Some(line.to_owned());
        assert_eq!(listed(&["a", "b", "c"], &["a", "b", "c"]), []);
        assert_eq!(listed(&["a", "b", "c"], &["a", "x", "c"]), [(some("b"), some("x"))]);
        assert_eq!(listed(&["a", "c"], &["a", "b", "c", "d"]), [(None, some("b")), (None, some("d"))]);
        assert_eq!(listed(&["a=1", "b=1"], &["b=2"]), [(some("b=1"), some("b=2")), (some("a=1"), None)]);
        assert_eq!(listed(&["a", "b"], &["b", "a"]), [(some("a"), None), (None, some("a"))]);
    }
}
