//! The tokens that make a preview work once.
//!
//! A token names the broker that issued it, that broker's run, and a serial number. Only this broker knows whether it was
//! used, so others ask it. Issuing stores nothing: the broker keeps only the tokens that were used, with their outcomes.
//! Whatever it cannot know, such as a token from before its restart, counts as expired. So no failure repeats a change.
//!
//! A token is no secret, and grants nothing. Each user has their own entry for it.

use std::collections::BTreeMap;
use std::fmt;

use lockgate_auth::Session;
use lockgate_common::display::printable;
use lockgate_services::peers::{PeerApi, PeerQuery};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::PageError;
use crate::limits::{KEPT_OUTCOME_CHARS, USED_TOKENS};

/// The link to the page that shows a change's result, or why the change has failed.
pub(super) type Outcome = Result<String, PageError>;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Token {
    pub(super) broker: i32,
    run: u64,
    serial: u64,
}

impl Token {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (broker, rest) = text.split_once('.')?;
        let (run, serial) = rest.split_once('.')?;
        Some(Self { broker: broker.parse().ok()?, run: run.parse().ok()?, serial: serial.parse().ok()? })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.broker, self.run, self.serial)
    }
}

/// A request to the broker that has issued a token. The answer is a [`TokenStatus`].
#[derive(Serialize, Deserialize)]
pub(crate) struct TokenQuery {
    pub(super) token: Token,
    pub(super) step: Step,
}

impl PeerQuery for TokenQuery {
    const API: PeerApi = PeerApi::Console;
}

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    /// Takes the token for the form with this digest, if it is unused.
    Claim {
        #[serde(rename = "form")]
        form_digest: u64,
    },
    /// Gives it back, because the change was not attempted.
    Release,
    Finish(Outcome),
}

/// What a token was before a [`Step`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum TokenStatus {
    Unused,
    Running,
    Finished(Outcome),
    /// It was claimed for a form with other values.
    UsedOtherwise,
    Expired,
}

pub(crate) struct Tokens {
    /// Tells this run of the broker from earlier ones.
    run: u64,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    next_serial: u64,
    /// Uses of tokens below this number may have been dropped, so these tokens cannot be claimed.
    first_valid_serial: u64,
    uses: BTreeMap<UseKey, TokenUse>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UseKey {
    serial: u64,
    principal: String,
}

struct TokenUse {
    form_digest: u64,
    /// `None` while the change runs.
    outcome: Option<Outcome>,
}

impl Tokens {
    pub(crate) fn new() -> Self {
        Self { run: rand::random(), table: Mutex::default() }
    }

    pub(super) fn issue(&self, own_broker_id: i32) -> Token {
        let mut table = self.table.lock();
        let serial = table.next_serial;
        table.next_serial += 1;
        Token { broker: own_broker_id, run: self.run, serial }
    }

    pub(crate) fn answer(&self, session: &Session, query: TokenQuery) -> TokenStatus {
        self.take_step(session.principal.as_str(), query.token, query.step)
    }

    fn take_step(&self, principal: &str, token: Token, step: Step) -> TokenStatus {
        let mut table = self.table.lock();
        if token.run != self.run || token.serial >= table.next_serial {
            return TokenStatus::Expired;
        }

        let key = UseKey { serial: token.serial, principal: principal.to_owned() };
        let Some(token_use) = table.uses.get_mut(&key) else {
            if token.serial < table.first_valid_serial {
                return TokenStatus::Expired;
            }
            if let Step::Claim { form_digest } = step {
                table.add(key, TokenUse { form_digest, outcome: None });
            }
            return TokenStatus::Unused;
        };

        if matches!(step, Step::Claim { form_digest } if form_digest != token_use.form_digest) {
            return TokenStatus::UsedOtherwise;
        }
        if let Some(outcome) = &token_use.outcome {
            return TokenStatus::Finished(outcome.clone());
        }

        match step {
            Step::Claim { .. } => {}
            Step::Release => {
                table.uses.remove(&key);
            }
            Step::Finish(outcome) => token_use.outcome = Some(shortened(outcome)),
        }
        TokenStatus::Running
    }
}

impl Table {
    fn add(&mut self, key: UseKey, token_use: TokenUse) {
        self.uses.insert(key, token_use);
        if self.uses.len() > USED_TOKENS
            && let Some((oldest, _)) = self.uses.pop_first()
        {
            self.first_valid_serial = self.first_valid_serial.max(oldest.serial + 1);
        }
    }
}

fn shortened(outcome: Outcome) -> Outcome {
    match outcome {
        Ok(link) => Ok(printable(&link, KEPT_OUTCOME_CHARS)),
        Err(error) => Err(PageError::new(error.status, printable(&error.message, KEPT_OUTCOME_CHARS))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(tokens: &Tokens, token: Token) -> TokenStatus {
        tokens.take_step("User:a", token, Step::Claim { form_digest: 1 })
    }

    #[test]
    fn token_is_claimed_once_and_keeps_its_outcome_for_its_user_and_form() {
        let tokens = Tokens::new();
        let token = Token::parse(&tokens.issue(3).to_string()).expect("a token");
        assert_eq!([claim(&tokens, token), claim(&tokens, token)], [TokenStatus::Unused, TokenStatus::Running]);

        tokens.take_step("User:a", token, Step::Release);
        assert_eq!(claim(&tokens, token), TokenStatus::Unused);

        tokens.take_step("User:a", token, Step::Finish(Ok("next".to_owned())));
        tokens.take_step("User:a", token, Step::Release);
        assert_eq!(claim(&tokens, token), TokenStatus::Finished(Ok("next".to_owned())));
        assert_eq!(tokens.take_step("User:a", token, Step::Claim { form_digest: 2 }), TokenStatus::UsedOtherwise);
        assert_eq!(tokens.take_step("User:b", token, Step::Claim { form_digest: 1 }), TokenStatus::Unused);
    }

    #[test]
    fn tokens_of_another_run_and_forgotten_ones_are_expired() {
        let tokens = Tokens::new();
        let first = tokens.issue(1);
        assert_eq!(claim(&tokens, Tokens::new().issue(1)), TokenStatus::Expired);
        assert_eq!(claim(&tokens, Token { serial: 1, ..first }), TokenStatus::Expired);

        assert_eq!(claim(&tokens, first), TokenStatus::Unused);
        for _ in 0..USED_TOKENS {
            assert_eq!(claim(&tokens, first), TokenStatus::Running);
            assert_eq!(claim(&tokens, tokens.issue(1)), TokenStatus::Unused);
        }
        assert_eq!(claim(&tokens, first), TokenStatus::Expired);
        assert_eq!(tokens.table.lock().uses.len(), USED_TOKENS);
    }
}
