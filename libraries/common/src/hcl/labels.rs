//! Creates labels of Terraform resources from Kafka's names.

use std::collections::BTreeSet;

/// Returns a unique valid label for each text, in the same order. A text that is a valid label is used unchanged.
/// Other texts, and repetitions, are converted and get a number if their label is taken.
pub fn labels(texts: &[String]) -> Vec<String> {
    // Valid texts reserve their labels first, so that no converted text takes one of them.
    let mut unclaimed_reservations: BTreeSet<String> =
        texts.iter().filter(|text| label(text) == **text).cloned().collect();
    let mut taken_labels = unclaimed_reservations.clone();

    let mut labels = Vec::with_capacity(texts.len());
    for text in texts {
        let had_reservation = unclaimed_reservations.remove(text);
        if had_reservation {
            labels.push(text.clone());
        } else {
            let free_label = first_free(&label(text), &taken_labels);
            taken_labels.insert(free_label.clone());
            labels.push(free_label);
        }
    }
    labels
}

/// The first of `base`, `base_2`, `base_3` and so on that is not taken.
fn first_free(base: &str, taken_labels: &BTreeSet<String>) -> String {
    let mut candidate = base.to_owned();
    let mut number = 1_u64;
    while taken_labels.contains(&candidate) {
        number += 1;
        candidate = format!("{base}_{number}");
    }
    candidate
}

/// Replaces each sequence of characters that are not ASCII letters, digits or underscores by one underscore.
fn label(text: &str) -> String {
    let mut label = String::new();
    for letter in text.chars() {
        if letter.is_ascii_alphanumeric() || letter == '_' {
            label.push(letter);
        } else if !label.is_empty() && !label.ends_with('_') {
            label.push('_');
        }
    }

    let ends_with_added_underscore = label.ends_with('_') && !text.ends_with('_');
    if ends_with_added_underscore {
        label.pop();
    }

    match label.chars().next() {
        None => "unnamed".to_owned(),
        Some(first) if first.is_ascii_digit() => format!("_{label}"),
        Some(_) => label,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(texts: &[&str]) -> Vec<String> {
        labels(&texts.iter().map(|&text| text.to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn label_replaces_invalid_characters() {
        for (text, wanted) in [
            ("orders.eu-1", "orders_eu_1"),
            ("__private", "__private"),
            ("trailing_", "trailing_"),
            ("2024.orders", "_2024_orders"),
            ("*", "unnamed"),
            ("größe", "gr_e"),
            ("CN=a, O=\"b\"", "CN_a_O_b"),
        ] {
            assert_eq!(label(text), wanted, "{text}");
        }
    }

    #[test]
    fn labels_are_unique_and_keep_valid_texts() {
        assert_eq!(of(&["a-b", "a.b", "a_b", "a_b_2"]), ["a_b_3", "a_b_4", "a_b", "a_b_2"]);
        assert_eq!(of(&["a-b", "a.b"]), ["a_b", "a_b_2"]);
        assert_eq!(of(&["same", "same", "same"]), ["same", "same_2", "same_3"]);
        assert_eq!(of(&["é", "ü", "unnamed"]), ["unnamed_2", "unnamed_3", "unnamed"]);
    }
}
