//! Keytabs in the format that MIT Kerberos, Heimdal, Samba and Windows' `ktpass` write (version 0x0502).
//!
//! A keytab holds the long-term keys of services. After the format's version, the file is a list of entries, each
//! preceded by its size. An entry has one key: that of one principal, key version and encryption type.

use std::collections::BTreeSet;

use thiserror::Error;

use crate::crypto::{EncryptionType, Key, Usage, type_name};
use crate::limits::{KEYTAB_BYTES, LISTED_NAMES};
use crate::messages::Encrypted;
use crate::{Cause, Name};

pub(crate) const MAGIC: [u8; 2] = [5, 2];

#[derive(Debug, Error, PartialEq, Eq)]
pub enum InvalidKeytab {
    #[error("is not a keytab; it has to be the binary file that ktadd or ktpass writes")]
    Format,
    #[error("is larger than {KEYTAB_BYTES} bytes; export only the broker's keys")]
    TooLarge,
    #[error("is truncated or damaged at byte {0}; copy it again")]
    Damaged(usize),
    #[error("has no key for {service}/HOST, only for {known}; export the broker's key, or set kerberos.service_name")]
    NoService { service: String, known: String },
    #[error("has only keys of type {0} for the broker, but only AES is supported; export it with AES keys")]
    NoAes(String),
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    name: Name,
    version: u32,
    encryption_type: i32,
    /// `None` for a type that is not supported.
    key: Option<Key>,
}

/// The keys of one service, for any number of hosts and realms.
#[derive(Debug, PartialEq, Eq)]
pub struct Keytab(Vec<Entry>);

impl Keytab {
    /// Parses a keytab, and keeps only the keys of `service/HOST`, since a host's keytab often has other services too.
    /// At least one of these keys has to be usable.
    pub fn parse(file: &[u8], service: &str) -> Result<Self, InvalidKeytab> {
        let (service_entries, other_entries): (Vec<_>, Vec<_>) =
            parse_entries(file)?.into_iter().partition(|entry| entry.name.host_of(service).is_some());
        let Some(first) = service_entries.first() else {
            return Err(InvalidKeytab::NoService { service: service.to_owned(), known: list_names(&other_entries) });
        };
        if service_entries.iter().all(|entry| entry.key.is_none()) {
            return Err(InvalidKeytab::NoAes(type_name(first.encryption_type)));
        }
        Ok(Self(service_entries))
    }

    /// Whether there is a usable key for `service/host`.
    pub fn has_key(&self, service: &str, host: &str) -> bool {
        self.usable_entries()
            .filter_map(|entry| entry.name.host_of(service))
            .any(|key_host| key_host.eq_ignore_ascii_case(host))
    }

    fn usable_entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(|entry| entry.key.is_some())
    }

    /// The first principals with usable keys, for messages.
    pub fn names(&self) -> String {
        list_names(self.usable_entries())
    }

    /// The key versions, in ascending order.
    pub fn versions(&self) -> Vec<u32> {
        versions(&self.0)
    }

    /// Returns the ticket's plaintext, and the name of the entry whose key has decrypted it. Only that name can be
    /// trusted: `service` comes from the unencrypted part of the ticket.
    pub(crate) fn decrypt(&self, service: &Name, ticket: &Encrypted<'_>) -> Result<(Vec<u8>, &Name), Cause> {
        let mut entries: Vec<_> = self.0.iter().filter(|entry| entry.name.eq_ignore_case(service)).collect();
        if entries.is_empty() {
            return Err(Cause::UnknownService { service: service.clone(), known: self.names() });
        }
        if EncryptionType::from_number(ticket.encryption_type).is_none() {
            return Err(Cause::UnsupportedType { what: "the ticket", number: ticket.encryption_type });
        }

        // Keys with the ticket's version are sorted first. The others are tried too, because keytabs for Active
        // Directory are often written with a guessed version.
        entries.sort_by_key(|entry| !matches_version(entry, ticket));
        for entry in entries.iter().copied().filter(|entry| entry.encryption_type == ticket.encryption_type) {
            if let Some(key) = &entry.key
                && let Some(plain) = key.decrypt(Usage::Ticket, ticket.cipher)
            {
                return Ok((plain, &entry.name));
            }
        }

        Err(decryption_failure(service.clone(), &entries, ticket))
    }
}

/// Whether the entry has the key version that the ticket names. A ticket without a version matches every entry.
fn matches_version(entry: &Entry, ticket: &Encrypted<'_>) -> bool {
    ticket.key_version.is_none_or(|version| version == entry.version)
}

/// The reason why none of the service's `entries` decrypts the ticket.
fn decryption_failure(service: Name, entries: &[&Entry], ticket: &Encrypted<'_>) -> Cause {
    let known_versions = versions(entries.iter().copied());
    if let Some(version) = ticket.key_version
        && !known_versions.contains(&version)
    {
        return Cause::KeyVersion { service, version, known: known_versions };
    }
    if entries.iter().any(|entry| matches_version(entry, ticket) && entry.encryption_type == ticket.encryption_type) {
        return Cause::WrongKey { service };
    }
    Cause::MissingType { service, number: ticket.encryption_type }
}

fn versions<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Vec<u32> {
    entries.into_iter().map(|entry| entry.version).collect::<BTreeSet<_>>().into_iter().collect()
}

fn list_names<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let names: BTreeSet<_> =
        entries.into_iter().map(|entry| entry.name.to_string().escape_debug().to_string()).collect();
    let listed = names.iter().take(LISTED_NAMES).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => "no principal".to_owned(),
        1..=LISTED_NAMES => listed,
        count => format!("{listed} and {} more", count - LISTED_NAMES),
    }
}

fn parse_entries(file: &[u8]) -> Result<Vec<Entry>, InvalidKeytab> {
    if file.len() > KEYTAB_BYTES {
        return Err(InvalidKeytab::TooLarge);
    }

    let mut rest = file.strip_prefix(&MAGIC).ok_or(InvalidKeytab::Format)?;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let offset = file.len() - rest.len();
        let size = i32::from_be_bytes(take(&mut rest).ok_or(InvalidKeytab::Damaged(offset))?);
        let record = rest.split_off(..size.unsigned_abs() as usize).ok_or(InvalidKeytab::Damaged(offset))?;
        match size {
            // A negative size marks the hole that a removed entry has left.
            ..0 => {}
            // A size of zero marks the end of the entries.
            0 => break,
            1.. => entries.push(parse_entry(record).ok_or(InvalidKeytab::Damaged(offset))?),
        }
    }
    Ok(entries)
}

fn parse_entry(mut record: &[u8]) -> Option<Entry> {
    let input = &mut record;
    let component_count = u16::from_be_bytes(take(input)?);
    let realm = take_text(input)?;
    let components = (0..component_count).map(|_| take_text(input)).collect::<Option<_>>()?;

    let _name_type_and_timestamp: [u8; 8] = take(input)?;
    let [short_version] = take(input)?;
    let encryption_type = i32::from(i16::from_be_bytes(take(input)?));
    let bytes = take_counted(input)?;
    let key = match EncryptionType::from_number(encryption_type) {
        Some(kind) => Some(Key::new(kind, bytes)?),
        None => None,
    };

    // An entry may end with a version of 32 bits, which replaces the short one.
    let version = match take(input).map(u32::from_be_bytes) {
        None | Some(0) => short_version.into(),
        Some(version) => version,
    };
    Some(Entry { name: Name { components, realm }, version, encryption_type, key })
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn take_text(input: &mut &[u8]) -> Option<String> {
    take_counted(input).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// Takes a 16-bit length, and then that many bytes.
fn take_counted<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_be_bytes(take(input)?);
    input.split_off(..usize::from(length))
}
