//! The file `known_hosts`, as OpenSSH reads it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lockgate_common::text::without_mark;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use russh::keys::{PublicKey, parse_public_key_base64};

/// Key types that the host may be asked for. Lines with others are of no use here.
const KEY_TYPES: [&str; 5] =
    ["ssh-ed25519", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521", "ssh-rsa"];

/// The length of a hashed name's salt. As in OpenSSH, it is that of a SHA-1 hash.
const SALT_BYTES: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRole {
    /// The host has this key.
    Host,
    /// `@cert-authority`: the host has a certificate that this key has signed.
    Authority,
    /// `@revoked`: the host must not have this key.
    Revoked,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownKey {
    /// The number of the line, from 1.
    pub line: usize,
    pub role: KeyRole,
    pub key: PublicKey,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownKeys {
    pub keys: Vec<KnownKey>,
    /// The numbers of the host's lines whose key is damaged or of an unsupported type. As in OpenSSH, they are ignored.
    pub unusable: Vec<usize>,
}

/// The name of a host in the file: `[host]:port` for other ports than 22.
pub fn listed_name(host: &str, port: u16) -> String {
    let host = host.to_lowercase();
    if port == 22 { host } else { format!("[{host}]:{port}") }
}

/// Finds a host's entries in the text of a file. `name` is its [`listed_name`]. Keys of other hosts are not parsed.
pub fn keys_of(file_text: &str, name: &str) -> KnownKeys {
    let mut entries = KnownKeys::default();
    for (line, text) in (1..).zip(file_text.lines()) {
        let Some(Fields { role, names, key }) = fields(text) else { continue };
        if !lists(names, name) {
            continue;
        }
        match public_key(key) {
            Some(key) => entries.keys.push(KnownKey { line, role, key }),
            None => entries.unusable.push(line),
        }
    }
    entries
}

/// The line that lists a key, with the host's name hidden in a hash if `hashed`.
pub fn line_for(name: &str, key: &PublicKey, hashed: bool) -> String {
    let name = if hashed { hashed_name(name) } else { name.to_owned() };
    format!("{name} {}", key_text(key))
}

/// A key as in public key files, without a comment.
pub(crate) fn key_text(key: &PublicKey) -> String {
    let key = PublicKey::new(key.key_data().clone(), "");
    key.to_openssh().expect("a parsed key can be encoded")
}

struct Fields<'a> {
    role: KeyRole,
    names: &'a str,
    /// The rest of the line, which begins with the key.
    key: &'a str,
}

/// Splits a line. Returns `None` for comments, empty lines and lines with an unknown `@` marker.
fn fields(line: &str) -> Option<Fields<'_>> {
    let (first, rest) = next_field(line);
    if first.is_empty() || first.starts_with('#') {
        return None;
    }

    let role = match first {
        "@cert-authority" => KeyRole::Authority,
        "@revoked" => KeyRole::Revoked,
        // An unknown marker may restrict the key, so the line is not trusted.
        marker if marker.starts_with('@') => return None,
        _ => KeyRole::Host,
    };
    let (names, key) = if role == KeyRole::Host { (first, rest) } else { next_field(rest) };
    Some(Fields { role, names, key })
}

fn next_field(line: &str) -> (&str, &str) {
    let line = line.trim_ascii_start();
    line.split_at(line.find(|c: char| c.is_ascii_whitespace()).unwrap_or(line.len()))
}

/// Parses the type and the key, as in public key files. Returns `None` if it is damaged or of an unsupported type.
pub(crate) fn public_key(text: &str) -> Option<PublicKey> {
    let mut fields = without_mark(text).split_ascii_whitespace();
    let key_type = fields.next().filter(|key_type| KEY_TYPES.contains(key_type))?;
    let key = parse_public_key_base64(fields.next()?).ok()?;
    if key.algorithm().as_str() == key_type { Some(key) } else { None }
}

/// Whether the first field of a line includes a host.
fn lists(names: &str, name: &str) -> bool {
    if let Some(hash) = names.strip_prefix("|1|") {
        return is_hash_of(hash, name);
    }

    let mut is_listed = false;
    for pattern in names.split(',') {
        match pattern.strip_prefix('!') {
            // A matching `!pattern` overrides all other patterns.
            Some(negated_pattern) if matches(negated_pattern, name) => return false,
            Some(_) => {}
            None => is_listed |= matches(pattern, name),
        }
    }
    is_listed
}

/// The point from which matching continued after a `*`.
struct AfterStar {
    pattern_index: usize,
    /// The end of the bytes that the `*` has matched so far.
    name_index: usize,
}

/// Compares with a pattern of `*` and `?`, without regard to case.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let pattern = pattern.as_bytes();
    let name = name.as_bytes();
    let mut pattern_index = 0;
    let mut name_index = 0;
    let mut last_star: Option<AfterStar> = None;

    while name_index < name.len() {
        match pattern.get(pattern_index) {
            Some(b'*') => {
                pattern_index += 1;
                last_star = Some(AfterStar { pattern_index, name_index });
            }
            Some(c) if *c == b'?' || c.eq_ignore_ascii_case(&name[name_index]) => {
                pattern_index += 1;
                name_index += 1;
            }
            // On a mismatch, backtrack: let the last `*` match one more byte. Earlier stars never need to match more, so
            // the loop takes at most pattern length × name length steps.
            _ => {
                let Some(star) = &mut last_star else { return false };
                star.name_index += 1;
                pattern_index = star.pattern_index;
                name_index = star.name_index;
            }
        }
    }

    // The name is used up, so only stars may remain in the pattern.
    pattern[pattern_index..].iter().all(|c| *c == b'*')
}

/// `hash` is `SALT|HMAC`, both in base64.
fn is_hash_of(hash: &str, name: &str) -> bool {
    let Some((salt, hash)) = hash.split_once('|') else { return false };
    let Ok(salt) = STANDARD.decode(salt) else { return false };
    let Ok(hash) = STANDARD.decode(hash) else { return false };
    name_hash(&salt, name).as_ref() == hash
}

fn name_hash(salt: &[u8], name: &str) -> hmac::Tag {
    // The format says SHA-1. It hides names, no security depends on it.
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, salt), name.as_bytes())
}

fn hashed_name(name: &str) -> String {
    let mut salt = [0; SALT_BYTES];
    SystemRandom::new().fill(&mut salt).expect("the system's random number generator works");
    format!("|1|{}|{}", STANDARD.encode(salt), STANDARD.encode(name_hash(&salt, name)))
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJdD7y3aLq454yWBdwLWbieU1ebz9/cu7/QEXn9OIeZJ";

    fn lines(file: &str, name: &str) -> Vec<(usize, KeyRole)> {
        keys_of(file, name).keys.iter().map(|known| (known.line, known.role)).collect()
    }

    #[test]
    fn key_is_found_by_names_patterns_and_ports() {
        let file = format!(
            "# comment\r\n\r\nbastion,10.0.0.5 {KEY} admin@laptop\r\n*.example.com,!db.example.com {KEY}\r\n\
             [bastion]:2222\t{KEY}\r\n  node-?   {KEY}"
        );
        for (name, expected) in [
            ("bastion", vec![3]),
            ("10.0.0.5", vec![3]),
            ("a.example.com", vec![4]),
            ("db.example.com", vec![]),
            ("example.com", vec![]),
            ("[bastion]:2222", vec![5]),
            ("node-1", vec![6]),
            ("node-10", vec![]),
            ("comment", vec![]),
        ] {
            let expected: Vec<_> = expected.into_iter().map(|line| (line, KeyRole::Host)).collect();
            assert_eq!(lines(&file, name), expected, "{name}");
        }
    }

    #[test]
    fn markers_say_what_a_key_is_for() {
        let file = format!("@cert-authority *.example.com {KEY}\n@revoked * {KEY}\n@unknown * {KEY}\n@revoked\n");
        assert_eq!(lines(&file, "a.example.com"), [(1, KeyRole::Authority), (2, KeyRole::Revoked)]);
        assert_eq!(lines(&file, "bastion"), [(2, KeyRole::Revoked)]);
    }

    #[test]
    fn line_without_a_usable_key_is_reported_for_its_host_only() {
        let mistyped = KEY.replace("ssh-ed25519", "ssh-rsa");
        let file =
            format!("a ssh-ed25519 AAAA\nb ssh-dss AAAA\na\na {mistyped}\na ssh-ed25519\na 1024 35 123\na {KEY}\n");
        let known = keys_of(&file, "a");
        assert_eq!((known.keys.len(), known.unusable), (1, vec![1, 3, 4, 5, 6]));
    }

    #[test]
    fn hashed_name_of_openssh_is_found() {
        // Made by `ssh-keygen -H` for `[bastion]:2222`.
        let file = format!("|1|mc0nfT1BYkYDKTOGBWT4JbEzoD0=|R30PSEw5yLM+qoOovqG8Sv4O+SU= {KEY}\n");
        assert_eq!(lines(&file, "[bastion]:2222"), [(1, KeyRole::Host)]);
        assert_eq!(lines(&file, "bastion"), []);
    }

    #[test]
    fn written_line_is_found_again() {
        let key = public_key(KEY).expect("a key");
        for hashed in [false, true] {
            let line = line_for("[::1]:2222", &key, hashed);
            assert_eq!(line.contains("::1"), !hashed, "{line}");
            assert_eq!(
                keys_of(&line, "[::1]:2222").keys,
                [KnownKey { line: 1, role: KeyRole::Host, key: key.clone() }]
            );
            assert_eq!(keys_of(&line, "[::1]:2223"), KnownKeys::default());
        }
    }

    #[test]
    fn random_patterns_agree_with_a_recursive_model() {
        fn model(pattern: &[u8], name: &[u8]) -> bool {
            match (pattern.split_first(), name.split_first()) {
                (None, _) => name.is_empty(),
                (Some((b'*', rest)), None) => model(rest, name),
                (Some((b'*', rest)), Some((_, tail))) => model(rest, name) || model(pattern, tail),
                (Some((c, rest)), Some((d, tail))) => (*c == b'?' || c == d) && model(rest, tail),
                (Some(_), None) => false,
            }
        }
        let mut random = lockgate_seed::rng(3);
        let mut text = |letters: &[u8]| -> String {
            let length = random.random_range(0..8);
            (0..length).map(|_| *letters.choose(&mut random).expect("some") as char).collect()
        };
        let mut matched = 0;
        for _ in 0..20_000 {
            let pattern = text(b"ab*?");
            let name = text(b"ab");
            assert_eq!(matches(&pattern, &name), model(pattern.as_bytes(), name.as_bytes()), "{pattern} {name}");
            matched += usize::from(matches(&pattern, &name));
        }
        assert!(matched > 1_000, "{matched}");
    }

    #[test]
    fn damaged_file_never_panics() {
        let mut random = lockgate_seed::rng(4);
        let file = format!("a,b* {KEY} x\n@revoked [a]:22 {KEY}\n|1|AAAA|BBBB= {KEY}\n").into_bytes();
        for _ in 0..5_000 {
            let mut damaged = file.clone();
            for _ in 0..random.random_range(1..6) {
                let at = random.random_range(0..damaged.len());
                damaged[at] = *b" \n@|*!,=A\0\xff".choose(&mut random).expect("some");
            }
            keys_of(&String::from_utf8_lossy(&damaged), "a");
        }
    }
}
