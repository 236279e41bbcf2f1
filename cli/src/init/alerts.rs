//! `--alerts`: the address that a new project notifies.
//!
//! The clouds send mail themselves, so their projects take an email address, which is no secret. Alertmanager on one's
//! own machine has no mail server, so an Ansible project takes the URL of a webhook. That usually contains a token.

use std::io::{self, BufRead, IsTerminal, Write};

use super::{Action, InitArgs, Kind};
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;
use crate::output::Output;

pub(super) const WEBHOOK_URL_FILE: &str = "alerts.url";
/// Slack refuses the body that Alertmanager sends to other webhooks.
const SLACK_WEBHOOK_PREFIX: &str = "https://hooks.slack.com/";

/// Asks for the address, if a person is creating a project with monitoring and has not given one.
pub(super) fn ask_if_missing(args: &mut InitArgs, output: Output) -> CliResult {
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
    if args.alerts.is_none() && creates_monitoring(args) && has_terminal && !output.is_json() {
        args.alerts = Some(ask(args.kind, io::stdin().lock())?);
    }
    Ok(())
}

fn creates_monitoring(args: &InitArgs) -> bool {
    matches!(args.action(), Action::Create) && !matches!(args.kind, Kind::Packer | Kind::Package)
}

/// Repeats the question until the answer is an address, or empty.
fn ask(kind: Kind, mut input: impl BufRead) -> io::Result<String> {
    let question = match kind {
        Kind::Ansible => "URL of a webhook for alerts",
        _ => "Email address for alerts, which adds a monitoring machine",
    };
    loop {
        eprint!("{question} (leave empty to send no notifications): ");
        io::stderr().flush()?;
        let mut line = String::new();
        input.read_line(&mut line)?;

        let answer = line.trim();
        if answer.is_empty() {
            return Ok(String::new());
        }
        match check(kind, answer) {
            Ok(()) => return Ok(answer.to_owned()),
            Err(reason) => eprintln!("The address {reason}."),
        }
    }
}

/// The address has only characters that need no escaping in the file that it is written to.
pub(super) fn address(args: &InitArgs) -> CliResult<Option<&str>> {
    let Some(address) = args.alerts.as_deref().filter(|address| !address.is_empty()) else { return Ok(None) };
    check(args.kind, address).map_err(|reason| CliError::Usage(format!("--alerts {reason}")))?;
    Ok(Some(address))
}

/// The reason does not repeat the address, which may be a secret.
fn check(kind: Kind, address: &str) -> Result<(), &'static str> {
    match kind {
        Kind::Aws | Kind::Azure | Kind::Gcp if is_email_address(address) => Ok(()),
        Kind::Aws | Kind::Azure | Kind::Gcp => Err(
            "must be one email address, such as ops@example.com. For other receivers, see \"Monitoring\" in the project's \
             README.md",
        ),
        Kind::Ansible if is_url(address) => Ok(()),
        Kind::Ansible => Err(
            "must be the URL of a webhook for Alertmanager or Slack, such as https://alerts.example.com/hook. For mail, \
             leave it empty and see \"Alerts\" in the project's README.md",
        ),
        Kind::Packer | Kind::Package => Err("applies only to aws, azure, gcp and ansible"),
    }
}

fn is_email_address(text: &str) -> bool {
    let Some((user, domain)) = text.split_once('@') else { return false };
    is_word(user, b"._%+'-") && domain.contains('.') && domain.split('.').all(|label| is_word(label, b"-"))
}

fn is_url(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")) else { return false };
    // These are the characters of RFC 3986. Braces are not among them, and Alertmanager would take those for a template.
    is_word(rest, b"-._~:/?#[]@!$&'()*+,;=%") && !rest.starts_with(['/', '?', '#', ':'])
}

/// Whether the text is not empty, and has only letters, digits and this punctuation.
fn is_word(text: &str, punctuation: &[u8]) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

pub(super) fn variables_file(email: &str) -> NewFile {
    NewFile::new(
        "terraform.tfvars",
        format!("# See \"Monitoring\" in README.md.\nmonitoring = {{ email = \"{email}\" }}\n"),
    )
}

/// The inventory's line with the receiver. Ansible does not take what a lookup returns for a template.
pub(super) fn inventory_line(url: Option<&str>) -> String {
    let lookup = format!("\"{{{{ lookup('ansible.builtin.file', inventory_dir ~ '/{WEBHOOK_URL_FILE}') }}}}\"");
    match url {
        Some(url) if url.starts_with(SLACK_WEBHOOK_PREFIX) => {
            format!("monitoring_receiver: {{slack_configs: [{{api_url: {lookup}}}]}}")
        }
        Some(_) => format!("monitoring_receiver: {{webhook_configs: [{{url: {lookup}}}]}}"),
        None => r#"# monitoring_receiver: {webhook_configs: [{url: "https://alerts.example.com"}]}"#.to_owned(),
    }
}

/// Says who is notified by a project that has just been written, and what is left to do.
pub(super) fn note(args: &InitArgs) -> CliResult<Option<&'static str>> {
    if !creates_monitoring(args) {
        return Ok(None);
    }

    let has_address = address(args)?.is_some();
    Ok(Some(match args.kind {
        Kind::Ansible if has_address => "alerts go to the webhook in alerts.url, which Git ignores.",
        Kind::Ansible => {
            "alerts are not sent anywhere, because no receiver is set. Set monitoring_receiver in inventory.yml: see \
             \"Alerts\" in the project's README.md."
        }
        Kind::Aws if has_address => {
            "the apply adds a monitoring machine, and AWS sends a mail. Alerts arrive only after you have confirmed it."
        }
        Kind::Azure if has_address => {
            "the apply adds a monitoring machine, and Azure sends a passcode. Alerts arrive only after you have entered \
             it, within 30 minutes."
        }
        _ if has_address => "the apply adds a monitoring machine, whose alerts go to the address.",
        _ => {
            "alerts are not sent anywhere, because no receiver is set. Set `monitoring` in terraform.tfvars: see \
             \"Monitoring\" in the project's README.md."
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn question_is_repeated_until_the_answer_is_an_address_or_empty() {
        for (input, expected) in [("yes\n ops@example.com \n", "ops@example.com"), ("yes\n\na@b.c\n", ""), ("yes", "")]
        {
            assert_eq!(ask(Kind::Aws, input.as_bytes()).expect("readable"), expected);
        }
    }

    #[test]
    fn email_address_cannot_end_a_text_in_terraform() {
        for address in ["ops@example.com", "o'neil+kafka@mail.example-1.co.uk"] {
            assert!(is_email_address(address), "{address}");
        }
        for address in
            ["ops", "@a.b", "a@b", "a@b.", "a@b.c,d@e.f", "a\"@b.c", "${a}@b.c", "%{a}@b.c", "a\\@b.c", "a@b.c\n"]
        {
            assert!(!is_email_address(address), "{address}");
        }
    }

    #[test]
    fn url_has_a_host_and_no_template() {
        for url in ["https://example.com", "http://user:p%40ss@[::1]:8080/a?b='c'&d=$e#f"] {
            assert!(is_url(url), "{url}");
        }
        for url in
            ["ops@example.com", "ftp://a", "https://", "https:///a", "https://a/{{b}}", "https://a b", "https://a\n"]
        {
            assert!(!is_url(url), "{url}");
        }
    }
}
