//! The interfaces of a running broker for other programs: the fields of `--json`, exit codes, HTTP routes, and the
//! files for clients.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::command::stdout_of;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::until;
use lockgate_interfaces::listed;
use serde_json::{Deserializer, Value};

/// Commands in an order that gives each something to show. `FOLDER` is an empty folder.
const COMMANDS: &[&str] = &[
    "cluster ca",
    "topic list",
    "topic describe codecs",
    "topic create made",
    "topic alter made --partitions 2",
    "config describe --topic compacted",
    "config set --topic made retention.ms=1",
    "config delete --topic made retention.ms",
    "produce made --file Cargo.toml",
    "consume codecs --from-beginning --max-messages 2",
    "consume codecs --group queue --share --from-beginning --max-messages 1",
    "bench produce made --count 10",
    "bench consume made --count 10",
    "user list",
    "user create carol --password-file FOLDER/password",
    "user delete carol --yes",
    "acl list",
    "acl create --principal User:carol --topic made --operation Read",
    "acl delete --principal User:carol --yes",
    "client-config --user carol",
    "quota list",
    "quota set --user carol producer_byte_rate=1",
    "quota remove --user carol",
    "group list",
    "group describe classic live",
    "group resend-dead-letters queue --topic made --from trimmed --dry-run",
    "group reset-offsets noted --topic trimmed --to-earliest",
    "group delete-offsets noted --topic trimmed",
    "group reset-offsets noted --topic trimmed --to-earliest",
    "group delete noted --yes",
    "transaction list",
    "transaction describe open done",
    "transaction producers tx --partition 0",
    "export terraform --output FOLDER/exported",
    "mirror create copy --from self --topic made --topic-prefix copy-",
    "mirror wait copy --until caught-up --timeout 120",
    "mirror status copy",
    "mirror list",
    "mirror failover copy --yes",
    "mirror delete copy --yes",
    "topic delete-records made --all",
    "topic delete made --yes",
    "cluster rotate-password terraform",
    "cluster rotate-ca request",
    "cluster rotate-ca begin",
];
/// Commands that need brokers on a bucket. The first one waits until loads are known, so that the status always has them.
const CLUSTER: &[&str] = &[
    "cluster rebalance --dry-run",
    "cluster status --wait-balanced --brokers 1",
    "cluster metrics-token",
    "broker resume 0",
];
/// Commands that connect to no cluster.
const OFFLINE_COMMANDS: &[&str] =
    &["check-config docs/lockgate.toml", "init aws --output FOLDER/aws --modules terraform/modules"];
/// Commands for each exit status.
const EXIT_STATUSES: &[(i32, &str)] =
    &[(0, "topic list"), (1, "topic describe missing"), (2, "topic list --unknown"), (64, "check-config Cargo.toml")];

/// The environment of commands, and a folder that they may write to.
struct CommandContext<'a> {
    data: &'a Path,
    folder: &'a Path,
}

impl CommandContext<'_> {
    fn command(&self, line: &str) -> Result<Command> {
        let mut command = Command::new(binary("lockgate")?);
        if !OFFLINE_COMMANDS.contains(&line) && !line.starts_with("check-config") {
            command.arg("--cluster").arg(format!("file://{}", self.data.display()));
        }
        command.args(line.split(' ').map(|word| word.replace("FOLDER", &self.folder.display().to_string())));
        command.current_dir(workspace()).stdin(Stdio::null());
        Ok(command)
    }

    fn json(&self, lines: &[&str], found: &mut Vec<String>) -> Result<()> {
        for line in lines {
            let text = stdout_of(self.command(line)?.arg("--json"))?;
            let words: Vec<&str> = line.split(' ').collect();
            let depth = if ["produce", "consume", "init", "check-config"].contains(&words[0]) { 1 } else { 2 };
            let name = words[..depth].join(" ");
            for value in Deserializer::from_str(&text).into_iter::<Value>() {
                fields(&format!("{name}:"), &value.with_context(|| format!("{line}: {text}"))?, found);
            }
        }
        Ok(())
    }
}

/// The entries for `json.txt` and for `running.txt`.
pub(crate) fn entries() -> Result<(Vec<String>, Vec<String>)> {
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("password"), "a password")?;
    let mut json = Vec::new();
    let mut running = Vec::new();
    one_broker(folder.path(), &mut json, &mut running)?;
    collect_from_cluster(folder.path(), &mut json, &mut running)?;
    Ok((json, running))
}

/// A broker with an object of every kind, from the archive of the first release.
fn one_broker(folder: &Path, json: &mut Vec<String>, running: &mut Vec<String>) -> Result<()> {
    let data = folder.join("data");
    std::fs::create_dir(&data)?;
    let archive = workspace().join("tests/format/0.1.0/data-stopped.tar.zst");
    installed("venv")?;
    stdout_of(Command::new(workspace().join("tests/format/tools")).arg("unpack").arg(archive).arg(&data))?;
    let broker = Broker::start(&Options { data: Some(data.clone()), ..Options::default() })?;
    let place = CommandContext { data: &data, folder };

    for (status, line) in EXIT_STATUSES {
        let Output { status: ended, stderr, .. } = place.command(line)?.output()?;
        ensure!(ended.code() == Some(*status), "{line}: {ended}: {}", String::from_utf8_lossy(&stderr));
        running.push(format!("exit status {status}: {line}"));
    }

    // Interrupts a waiting command with SIGINT, as Ctrl-C does.
    let waiting = place.command("cluster status --wait-balanced --brokers 9")?;
    let mut interrupted = Command::new("timeout");
    interrupted.args(["--preserve-status", "--signal", "INT", "1"]).arg(waiting.get_program()).args(waiting.get_args());
    let ended = interrupted.output()?.status;
    ensure!(ended.code() == Some(130), "an interrupted command: {ended}");
    running.push("exit status 130: interrupted".to_owned());

    routes(&broker, running)?;
    files(&data, running)?;

    let mut member = place.command("consume codecs --group live")?.stdout(Stdio::null()).spawn()?;
    let joined = until(Duration::from_secs(30), "the group has a member with partitions", || {
        let seen = stdout_of(place.command("group describe live").ok()?.arg("--json")).ok()?;
        seen.contains("\"partitions\"").then_some(())
    });
    let collected = joined.and_then(|()| place.json(COMMANDS, json)).and_then(|()| place.json(OFFLINE_COMMANDS, json));
    member.kill()?;
    member.wait()?;
    collected
}

/// A broker on a bucket, with the objects that only those have.
fn collect_from_cluster(folder: &Path, json: &mut Vec<String>, running: &mut Vec<String>) -> Result<()> {
    let bucket = folder.join("bucket");
    let [port] = free_ports();
    let cluster = format!("\n[cluster]\nurl = \"file://{}\"\nbind = \"127.0.0.1:{port}\"", bucket.display());
    let _broker = Broker::start(&Options { data: Some(bucket.clone()), tables: vec![cluster], ..Options::default() })?;
    until(Duration::from_secs(30), "the cluster's addresses are published", || {
        let text = std::fs::read_to_string(bucket.join("public/cluster.json")).ok()?;
        text.contains("localhost:").then_some(())
    })?;
    // Brokers create this file only when other machines may read their metrics.
    std::fs::write(bucket.join("admin/metrics.token"), "a token")?;
    files(&bucket, running)?;
    CommandContext { data: &bucket, folder }.json(CLUSTER, json)
}

/// Every field by its path, with the type of its value. A listed field without a value this time counts as found.
fn fields(place: &str, value: &Value, found: &mut Vec<String>) {
    let kind = match value {
        Value::Null => return found.extend(below(place)),
        Value::Array(values) if values.is_empty() => {
            found.extend(below(&format!("{place}[]")));
            "a list"
        }
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(values) => {
            for value in values {
                fields(&format!("{place}[]"), value, found);
            }
            "a list"
        }
        Value::Object(values) => {
            for (name, value) in values {
                let place = if place.ends_with(':') { format!("{place} {name}") } else { format!("{place}.{name}") };
                found.push(place.clone());
                fields(&place, value, found);
            }
            "an object"
        }
    };
    found.push(format!("{place} is {kind}"));
}

fn below(place: &str) -> Vec<String> {
    let listed = ["json", "running"].into_iter().flat_map(listed);
    listed.filter(|entry| entry.strip_prefix(place).is_some_and(|rest| rest.starts_with([' ', '.', '[']))).collect()
}

/// The routes in the response to an unknown path.
fn routes(broker: &Broker, found: &mut Vec<String>) -> Result<()> {
    let (status, text) = broker.health("/unknown")?;
    ensure!(status == 404, "{status}: {text}");
    let paths = text.split([' ', ',', '\n']).filter(|word| word.starts_with('/'));
    for path in paths {
        let (status, body) = broker.health(path)?;
        ensure!(status == 200, "{path} answers {status}: {body}");
        found.push(format!("GET {path}"));
        if let Ok(value) = serde_json::from_str::<Value>(&body) {
            fields(&format!("GET {path}:"), &value, found);
        }
    }
    Ok(())
}

/// The files for clients and operators, with the fields of JSON files and the keys of properties.
fn files(data: &Path, found: &mut Vec<String>) -> Result<()> {
    for folder in ["public", "admin"] {
        for entry in std::fs::read_dir(data.join(folder))? {
            let path = entry?.path();
            let name = path.strip_prefix(data)?.display().to_string();
            let text = std::fs::read_to_string(&path)?;
            match serde_json::from_str::<Value>(&text) {
                Ok(value) => fields(&format!("{name}:"), &value, found),
                Err(_) if name.ends_with(".properties") => {
                    let keys = text.lines().filter_map(|line| line.split_once('='));
                    found.extend(keys.map(|(key, _)| format!("{name}: {key}")));
                }
                Err(_) => {}
            }
            found.push(name);
        }
    }
    Ok(())
}
