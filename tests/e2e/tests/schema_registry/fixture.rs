//! Brokers with a registry, and requests to it.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::registry::MEDIA_TYPE;
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::availability::leaders;
use lockgate_harness::broker::{Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::until;
use lockgate_harness::wire::{Login, tls_config};
use serde_json::{Value, json};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    /// The URL of each broker's registry.
    pub(crate) urls: Vec<String>,
    pub(crate) operator: Operator,
}

impl Fixture {
    /// One to three brokers, with these lines in `[cluster]`.
    pub(crate) fn start(Brokers(brokers): Brokers, settings: &str) -> Result<Self> {
        let ports: [u16; 3] = free_ports();
        let cluster = Cluster::of(brokers, |index| Options {
            plaintext: true,
            tables: vec![format!("[schema_registry]\nenabled = true\nbind = \"127.0.0.1:{}\"", ports[index])],
            cluster: vec![settings.to_owned()],
            ..Options::default()
        })?;
        let urls = ports[..brokers].iter().map(|port| format!("https://localhost:{port}")).collect();
        Ok(Self { operator: Operator::of(&cluster.brokers[0])?, cluster, urls })
    }

    pub(crate) fn admin(&self, broker: impl Into<BrokerIndex>) -> Result<RestClient> {
        let BrokerIndex(broker) = broker.into();
        self.client(broker, admin_login(&self.cluster.brokers[0])?)
    }

    pub(crate) fn client(&self, broker: impl Into<BrokerIndex>, login: Login) -> Result<RestClient> {
        let BrokerIndex(broker) = broker.into();
        let tls = rustls::ClientConfig::clone(&*tls_config(&self.cluster.brokers[0].ca_path())?);
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .pool_max_idle_per_host(0)
            .timeout(TIMEOUT)
            .build()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(RestClient { http, runtime, url: self.urls[broker].clone(), login })
    }

    pub(crate) fn user(&self, name: &str) -> Result<Login> {
        let login = Login { user: name.to_owned(), password: "correct-horse-battery-staple".to_owned() };
        self.operator.create_user(name, &login.password).map(|()| login)
    }

    /// The broker that leads `_schemas`.
    pub(crate) fn leader(&self) -> Result<usize> {
        let addresses = self.cluster.brokers.iter().map(|broker| broker.plaintext_address());
        until(TIMEOUT, "the topic has a leader", || {
            let port = addresses.clone().find_map(|address| leaders(address, "_schemas").ok()?.get(&0).copied())?;
            addresses.clone().position(|address| address.port() == port)
        })
    }

    pub(crate) fn cluster_url(&self) -> String {
        format!("file://{}", self.cluster.bucket().display())
    }

    /// Runs the command line as the administrator. Arguments are separated by spaces.
    pub(crate) fn lockgate(&self, args: &str) -> Result<String> {
        stdout_of(self.command()?.args(args.split(' ')))
    }

    pub(crate) fn command(&self) -> Result<Command> {
        let mut command = Command::new(binary("lockgate")?);
        command.env("LOCKGATE_CLUSTER", self.cluster_url());
        Ok(command)
    }
}

pub(crate) struct RestClient {
    http: reqwest::Client,
    runtime: tokio::runtime::Runtime,
    url: String,
    login: Login,
}

impl RestClient {
    /// `line` has method and target. An error has the response's body.
    pub(crate) fn send(&self, line: &str, body: &Value) -> Result<Value> {
        let (method, target) = line.split_once(' ').context("no method")?;
        let request =
            self.http.request(method.parse()?, format!("{}{target}", self.url)).header("Content-Type", MEDIA_TYPE);
        let request = request.basic_auth(&self.login.user, Some(&self.login.password)).body(body.to_string());
        self.runtime.block_on(async {
            let response = request.send().await?;
            ensure!(response.headers()["Content-Type"] == MEDIA_TYPE, "{response:?}");
            let status = response.status();
            let text = response.text().await?;
            ensure!(status == 200, "{line}: {status}, {text}");
            Ok(serde_json::from_str(&text)?)
        })
    }

    pub(crate) fn get(&self, target: &str) -> Result<Value> {
        self.send(&format!("GET {target}"), &Value::Null)
    }

    /// Registers [`record_schema`], and returns its id.
    pub(crate) fn register(&self, subject: &str, name: &str) -> Result<i64> {
        self.send(&format!("POST /subjects/{subject}/versions"), &json!({"schema": record_schema(name)}))?["id"]
            .as_i64()
            .context("no id")
    }
}

pub(crate) fn record_schema(name: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#)
}

#[track_caller]
pub(crate) fn assert_fails<T: std::fmt::Debug>(result: Result<T>, text: &str) {
    assert!(result.as_ref().is_err_and(|error| format!("{error:#}").contains(text)), "expected {text}: {result:?}");
}
