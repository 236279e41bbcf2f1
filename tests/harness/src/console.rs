//! The console without a browser.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::DescribeClusterRequest;
use serde_json::Value;

use crate::command::stdout_of;
use crate::wire::Connection;

const CONSOLE_TAG: i32 = 10_006;
const RESULT_TAG: i32 = 10_000;

/// Sends a request of `lockgate console`.
pub fn ask(connection: &mut Connection, request: &Value) -> Result<Value> {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(CONSOLE_TAG, request.to_string().into());
    let response = connection.call(&request, 0)?;
    Ok(serde_json::from_slice(response.unknown_tagged_fields.get(&RESULT_TAG).context("no result")?)?)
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
