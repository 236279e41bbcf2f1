//! A provider's block in Terraform's lock file: a version, and the hashes that Terraform accepts. The fuzz target
//! includes this file, so it uses only the standard library.
//!
//! ```text
//! provider "ADDRESS" {
//!   version = "1.2.3"
//!   hashes = [
//!     "h1:...",
//!   ]
//! }
//! ```

use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Lock {
    pub(super) version: String,
    pub(super) hashes: BTreeSet<String>,
}

impl Lock {
    /// Parses the block of the provider with this address.
    pub(super) fn find(lock_file_text: &str, address: &str) -> Option<Self> {
        let head = head(address);
        let lines: Vec<&str> = lock_file_text.lines().map(str::trim).collect();
        let head_index = lines.iter().position(|line| line.starts_with(&head))?;
        let body = lines[head_index + 1..].iter().take_while(|line| **line != "}");

        let mut lock = Self::default();
        for line in body {
            // Every second part is between quotes.
            let mut quoted_texts = line.split('"').skip(1).step_by(2).map(str::to_owned);
            if line.starts_with("version") {
                lock.version = quoted_texts.next().unwrap_or_default();
            } else if line.starts_with("hashes") || line.starts_with('"') {
                lock.hashes.extend(quoted_texts);
            }
        }
        Some(lock)
    }

    /// Returns the lock file's text with the provider's block replaced or added. All other lines are kept.
    pub(super) fn put(&self, lock_file_text: &str, address: &str) -> String {
        let head = head(address);
        let hashes: String = self.hashes.iter().map(|hash| format!("    \"{hash}\",\n")).collect();
        let block = format!("{head}\n  version = \"{}\"\n  hashes = [\n{hashes}  ]\n}}\n", self.version);

        // Keep the lines before the old block's head, and those after its closing brace.
        let is_before_block = |line: &&str| !line.trim().starts_with(&head);
        let lines_before = lock_file_text.lines().take_while(is_before_block);
        let lines_from_head = lock_file_text.lines().skip_while(is_before_block);
        let lines_after = lines_from_head.skip_while(|line| line.trim() != "}").skip(1);
        let before: String = lines_before.map(|line| format!("{line}\n")).collect();
        let after: String = lines_after.map(|line| format!("{line}\n")).collect();

        // An empty line separates the block from the text before it.
        let gap = if before.is_empty() || before.ends_with("\n\n") { "" } else { "\n" };
        format!("{before}{gap}{block}{after}")
    }
}

fn head(address: &str) -> String {
    format!("provider \"{address}\" {{")
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;

    const ADDRESS: &str = "lockgate.invalid/lockgate/lockgate";

    fn lock_of(version: &str) -> Lock {
        Lock { version: version.to_owned(), hashes: BTreeSet::from([format!("h1:{version}"), "zh:00".to_owned()]) }
    }

    #[test]
    fn lock_replaces_only_the_block_of_the_provider() {
        let other = |name: &str| format!("provider \"{name}\" {{\n  version = \"1.0.0\"\n  hashes = [\n  ]\n}}\n");
        let others =
            [other("a.example/a/a"), other("registry.terraform.io/lockgate/lockgate"), "# A comment.\n".to_owned()];
        let lock = |lock_file_text: &str, version| lock_of(version).put(lock_file_text, ADDRESS);
        let old = lock("", "1.0.0");
        let new = lock("", "2.0.0");
        for seed in 0..100 {
            let mut random = lockgate_seed::rng(seed);
            let count = random.random_range(1..5);
            let mut blocks: Vec<&str> = (0..count).map(|_| others.choose(&mut random).expect("one").as_str()).collect();
            assert_eq!(lock(&blocks.join("\n"), "2.0.0"), format!("{}\n{new}", blocks.join("\n")), "seed {seed}");
            assert_eq!(Lock::find(&blocks.join("\n"), ADDRESS), None, "seed {seed}");
            let place = random.random_range(0..=count);
            blocks.insert(place, &old);
            let before = blocks.join("\n");
            let written = lock_of("1.0.0");
            for text in [before.replace('\n', "\r\n"), before.replace("  hashes", "  constraints = \"~> 1\"\n  hashes")]
            {
                assert_eq!(Lock::find(&text, ADDRESS).as_ref(), Some(&written), "seed {seed}");
            }
            blocks[place] = &new;
            assert_eq!(lock(&before, "2.0.0"), blocks.join("\n"), "seed {seed}");
            assert_eq!(lock(&before.replace('\n', "\r\n"), "2.0.0"), blocks.join("\n"), "seed {seed}");
        }
    }
}
