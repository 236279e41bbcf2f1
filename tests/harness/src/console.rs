//! The console without a browser.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::DescribeClusterRequest;
use serde_json::{Value, json};

use crate::arguments::ApiVersion;
use crate::broker::Broker;
use crate::command::stdout_of;
use crate::operator::admin_login;
use crate::wire::{Connection, Login, tls_config};

const CONSOLE_TAG: i32 = 10_006;
const RESULT_TAG: i32 = 10_000;

/// Sends a request of `lockgate console`.
pub fn ask(connection: &mut Connection, request: &Value) -> Result<Value> {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(CONSOLE_TAG, request.to_string().into());
    let response = connection.call(&request, ApiVersion(0))?;
    Ok(serde_json::from_slice(response.unknown_tagged_fields.get(&RESULT_TAG).context("no result")?)?)
}

#[derive(PartialEq)]
enum Method {
    Get,
    Post,
}

/// Opens pages and sends their forms, as a browser does through `lockgate console`.
pub struct Console(Connection);

impl Console {
    /// Logs in as `admin`.
    pub fn of(broker: &Broker) -> Result<Self> {
        Self::login(broker, &admin_login(broker)?)
    }

    pub fn login(broker: &Broker, login: &Login) -> Result<Self> {
        Ok(Self(Connection::login(broker.address(), tls_config(&broker.ca_path())?, login)?))
    }

    pub fn get(&mut self, path: &str, fields: &Value) -> Result<String> {
        self.request(Method::Get, path, fields)
    }

    /// Returns the link that a change redirects to, or else the page.
    pub fn post(&mut self, path: &str, fields: &Value) -> Result<String> {
        self.request(Method::Post, path, fields)
    }

    /// Opens the preview of a change, and returns the form that confirms it: `fields`, and the page's hidden fields.
    pub fn preview(&mut self, path: &str, fields: &Value) -> Result<Value> {
        let mut query = fields.clone();
        query["preview"] = "1".into();
        confirming_form(&self.get(path, &query)?, fields)
    }

    /// Previews a change and confirms it. Returns the link to its result.
    pub fn change(&mut self, path: &str, fields: &Value) -> Result<String> {
        let form = self.preview(path, fields)?;
        let response = self.post(path, &form)?;
        ensure!(response.ends_with("done=1"), "{response}");
        Ok(response)
    }

    fn request(&mut self, method: Method, path: &str, fields: &Value) -> Result<String> {
        let is_post = method == Method::Post;
        let response = ask(&mut self.0, &json!({"Page": {"is_post": is_post, "path": path, "fields": fields}}))?;
        let text = response["Ok"]["Redirect"].as_str().or(response["Ok"]["Html"]["body"].as_str());
        Ok(text.with_context(|| format!("no page: {response}"))?.to_owned())
    }
}

/// `fields` with the hidden fields of a page. Fails unless the page has the token of a preview.
pub fn confirming_form(page: &str, fields: &Value) -> Result<Value> {
    ensure!(page.contains(r#"name="token""#), "no preview: {page}");
    let mut form = fields.clone();
    for input in page.split(r#"<input type="hidden" name=""#).skip(1) {
        let (name, rest) = input.split_once(r#"" value=""#).context("a hidden field has no value")?;
        let (value, _) = rest.split_once('"').context("a value has no end")?;
        form[name] = unescaped(value).into();
    }
    Ok(form)
}

/// Undoes the escapes of the console's templates.
pub fn unescaped(html: &str) -> String {
    let escapes = [("&#34;", "\""), ("&#39;", "'"), ("&#60;", "<"), ("&#62;", ">"), ("&#38;", "&")];
    escapes.iter().fold(html.to_owned(), |text, (escape, letter)| text.replace(escape, letter))
}

/// A session on the operations listener, from a login link.
pub struct LinkSession {
    pub url: String,
    pub cookies: tempfile::NamedTempFile,
}

impl LinkSession {
    pub fn open(response: &Value) -> Result<Self> {
        let link = response["Ok"]["Redirect"].as_str().with_context(|| format!("no link: {response}"))?;
        let (origin, form) = link.split_once("/console/link?").context("not a link")?;
        let cookies = tempfile::NamedTempFile::new()?;
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--write-out",
            "%{redirect_url}",
            "--data",
            form,
            "--header",
            &format!("Origin: {origin}"),
        ]);
        let url = stdout_of(curl.arg(format!("{origin}/console/link")).arg("--cookie-jar").arg(cookies.path()))?;
        let session = Self { url, cookies };
        ensure!(session.status()? == "200", "the link does not log in");
        Ok(session)
    }

    pub fn status(&self) -> Result<String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", &self.url, "--cookie"]);
        stdout_of(curl.arg(self.cookies.path()))
    }
}
