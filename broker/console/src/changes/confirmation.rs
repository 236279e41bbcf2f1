//! Makes each change happen once, and only to what its preview showed. All changes pass through [`confirm`].
//!
//! A preview's form has [`PreviewFields`]: a token, and digests of the [`State`] that it showed. The POST then
//!
//! 1. claims the token. If another request has done so, it waits for that one's outcome and shows it;
//! 2. prepares the change again, which only reads, and compares the state. If that fails, it gives the token back;
//! 3. makes the change, and stores the outcome with the token.

use std::fmt::Debug;
use std::time::Duration;

use askama::Template;
use askama::filters::HtmlSafe;
use futures_util::future::BoxFuture;
use lockgate_catalog::Topic;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::tokens::{Outcome, Step, Token, TokenQuery, TokenStatus};
use crate::PageError;
use crate::context::PageContext;
use crate::limits::FIRST_CLICK_TIMEOUT;
use crate::pages::Page;
use crate::view::Reply;

const TOKEN_FIELD: &str = "token";
const STATE_FIELD: &str = "state";
/// How often a second click asks for the outcome of the first.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const NO_PREVIEW: &str = "Nothing was changed, because the request has no token of a preview. Confirm it here.";
const EXPIRED: &str = "This request changed nothing, because its preview has expired: the broker that showed it has \
                       restarted, does not answer, or has made many changes since. If you have sent it before, check \
                       whether that worked. Otherwise confirm it here.";
const USED_OTHERWISE: &str = "This request changed nothing, because its form was already sent with other values. To send these too, confirm them here.";
const STILL_RUNNING: &str =
    "Outcome unknown: this form was sent before, and that request has not ended. Check before retrying.";

/// The facts on which a change rests, in a fixed order.
#[derive(Default)]
pub(crate) struct State(Vec<Fact>);

struct Fact {
    digest: u64,
    /// What has happened if the digest differs, such as "the topic orders was recreated".
    if_changed: String,
}

impl State {
    /// The identity of a topic, which its name is not.
    pub(crate) fn of_topic(topic: &Topic) -> Self {
        Self::default().with(topic.id, format!("the topic {} was recreated", topic.name))
    }

    /// The identity of a topic, and the number of its partitions.
    pub(crate) fn of_partitions(topic: &Topic) -> Self {
        Self::of_topic(topic).with(topic.partitions, format!("the topic {} got more partitions", topic.name))
    }

    pub(crate) fn with(mut self, value: impl Debug, if_changed: impl Into<String>) -> Self {
        self.0.push(Fact { digest: digest(value), if_changed: if_changed.into() });
        self
    }

    fn to_field(&self) -> String {
        self.0.iter().map(|fact| fact.digest.to_string()).collect::<Vec<_>>().join(".")
    }

    /// Fails unless the preview, whose field this is, has shown the same state.
    fn compare(&self, field: &str) -> Result<(), PageError> {
        let mut previewed = field.split('.');
        for fact in &self.0 {
            if previewed.next() != Some(fact.digest.to_string().as_str()) {
                return Err(outdated(&fact.if_changed));
            }
        }
        Ok(())
    }
}

/// The refusal of a change whose preview is no longer true.
pub(crate) fn outdated(reason: &str) -> PageError {
    PageError::new(409, format!("Nothing was changed, because {reason} after the preview. Check it again."))
}

fn digest(value: impl Debug) -> u64 {
    let hash = Sha256::digest(format!("{value:?}"));
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

/// The hidden fields of a form that confirms a change.
#[derive(Template)]
#[template(
    source = r#"<input type="hidden" name="{{ self::TOKEN_FIELD }}" value="{{ token }}">
<input type="hidden" name="{{ self::STATE_FIELD }}" value="{{ state }}">"#,
    ext = "html"
)]
pub(crate) struct PreviewFields {
    token: String,
    state: String,
}

impl HtmlSafe for PreviewFields {}

impl PreviewFields {
    pub(crate) fn new(context: &PageContext, state: &State) -> Self {
        let token = context.console.tokens.issue(context.services.cluster.membership.id());
        Self { token: token.to_string(), state: state.to_field() }
    }
}

/// A change that has been checked, and has not happened yet.
pub(crate) struct Change<'a> {
    pub(crate) state: State,
    /// Makes the change and audits it. Returns the link to the page that shows the result.
    pub(crate) apply: BoxFuture<'a, Outcome>,
}

/// Answers the POST of a preview with a redirect to the result. After an error, the caller shows its form again, with a
/// new token. `prepare` must not change anything.
pub(crate) async fn confirm(context: &PageContext, prepare: BoxFuture<'_, Result<Change<'_>, PageError>>) -> Page {
    let Some(token) = Token::parse(context.request.field(TOKEN_FIELD)) else {
        // A missing right or an invalid field says more than the missing token.
        prepare.await?;
        return Err(PageError::invalid(NO_PREVIEW));
    };

    let next = match claim(context, token).await {
        TokenStatus::Unused => make_change(context, token, prepare).await?,
        TokenStatus::Finished(outcome) => outcome?,
        TokenStatus::Running => return Err(PageError::unavailable(STILL_RUNNING)),
        TokenStatus::UsedOtherwise => return Err(PageError::new(409, USED_OTHERWISE)),
        TokenStatus::Expired => return Err(PageError::new(409, EXPIRED)),
    };
    Ok(Reply::redirect(format!("{next}&done=1")))
}

/// Claims the token, and waits while another request has it.
async fn claim(context: &PageContext, token: Token) -> TokenStatus {
    let form_digest = digest(&context.request.fields);
    let deadline = Instant::now() + FIRST_CLICK_TIMEOUT;
    loop {
        let status = ask_issuer(context, token, Step::Claim { form_digest }).await;
        if status != TokenStatus::Running || Instant::now() > deadline {
            return status;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// If the issuer misses the last step, the token stays claimed, and a second click learns that the outcome is unknown.
async fn make_change(
    context: &PageContext,
    token: Token,
    prepare: BoxFuture<'_, Result<Change<'_>, PageError>>,
) -> Outcome {
    let checked = prepare.await.and_then(|change| {
        change.state.compare(context.request.field(STATE_FIELD))?;
        Ok(change)
    });
    let change = match checked {
        Ok(change) => change,
        Err(error) => {
            ask_issuer(context, token, Step::Release).await;
            return Err(error);
        }
    };

    let outcome = change.apply.await;
    ask_issuer(context, token, Step::Finish(outcome.clone())).await;
    outcome
}

/// Behind a load balancer, the issuer may be another broker. If that does not answer, the token counts as expired.
async fn ask_issuer(context: &PageContext, token: Token, step: Step) -> TokenStatus {
    let cluster = &context.services.cluster;
    let session = context.access.session();
    let query = TokenQuery { token, step };
    if cluster.membership.is_single_broker() || token.broker == cluster.membership.id() {
        return context.console.tokens.answer(session, query);
    }

    let Some(address) = cluster.membership.address(token.broker) else { return TokenStatus::Expired };
    cluster.ask_peer(address, session, &query).await.unwrap_or(TokenStatus::Expired)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_fact_that_differs_is_named() {
        let state = |id: u8, offset: i64| State::default().with(id, "it was recreated").with(offset, "it has moved");
        let field = state(1, 37).to_field();
        assert_eq!(state(1, 37).compare(&field), Ok(()));
        assert_eq!(state(1, 100).compare(&field), Err(outdated("it has moved")));
        assert_eq!(state(2, 100).compare(&field), Err(outdated("it was recreated")));
        assert_eq!(state(1, 37).compare(""), Err(outdated("it was recreated")));
    }
}
