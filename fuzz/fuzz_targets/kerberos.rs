//! Kerberos tokens from strangers, what a client with a ticket can encrypt, keytabs, and rules for names.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_auth::kerberos::NameRules;
use lockgate_kerberos::testing::{Login, keytab};
use lockgate_kerberos::{Acceptor, Keytab};

const NOW_MS: i64 = 1_000_000_000;

/// `valid` with the input written over it, from the offset in its first byte: random bytes alone rarely get past the first tags.
fn overwrite(mut valid: Vec<u8>, input: &[u8]) -> Vec<u8> {
    if let [offset, bytes @ ..] = input {
        for (old, new) in valid.iter_mut().skip(usize::from(*offset)).zip(bytes) {
            *old = *new;
        }
    }
    valid
}

fuzz_target!(|input: &[u8]| {
    let login = Login { is_mutual: true, ..Login::at(NOW_MS) };
    let keys = Keytab::parse(&keytab(&[&login]), "kafka").expect("a valid keytab");
    let ticket = login.ticket();
    let authenticator = login.authenticator();
    let _ = Keytab::parse(input, "kafka");
    let _ = Keytab::parse(&overwrite(keytab(&[&login]), input), "kafka");
    let mut acceptor = Acceptor::new(300);
    for token in [
        input.to_vec(),
        overwrite(login.token(), input),
        login.token_of(input, &authenticator),
        login.token_of(&overwrite(ticket.clone(), input), &authenticator),
        login.token_of(&ticket, input),
        login.token_of(&ticket, &overwrite(authenticator.clone(), input)),
    ] {
        if let Err(refusal) = acceptor.accept(&keys, &token, NOW_MS) {
            let _ = refusal.cause.to_string();
        }
    }
    let context = acceptor.accept(&keys, &login.token(), NOW_MS).expect("a valid token").context;
    let _ = context.unwrap(input);
    let _ = context.unwrap(&overwrite(login.wrap(b"choice"), input));
    if let Ok(rules) = NameRules::parse(&[format!("RULE:[{}", String::from_utf8_lossy(input))]) {
        let _ = rules.apply(&login.client, "EXAMPLE.COM");
        let _ = rules.apply(&login.service, "EXAMPLE.COM");
    }
});
