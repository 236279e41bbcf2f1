//! Kafka Connect with Debezium on PostgreSQL.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::free_ports;
use lockgate_harness::command::stdout_of;
use lockgate_harness::streams::output_tail;
use lockgate_harness::until;
use serde_json::Value;

use super::{Site, TIMEOUT, java};

/// PostgreSQL refuses to run as root.
const UNPRIVILEGED_USER: u32 = 65_534;

/// A server on loopback, which is stopped when it is dropped.
struct Postgres {
    programs: PathBuf,
    folder: tempfile::TempDir,
    port: u16,
}

impl Postgres {
    fn start(port: u16) -> Result<Self> {
        let version = fs::read_dir("/usr/lib/postgresql")?.next().context("PostgreSQL is not installed")??;
        let server = Self { programs: version.path().join("bin"), folder: tempfile::tempdir()?, port };
        fs::set_permissions(server.folder.path(), fs::Permissions::from_mode(0o777))?;
        server.run("initdb", &["--pgdata=data", "--username=debezium", "--auth=trust", "--no-sync"])?;
        let options = format!("-h 127.0.0.1 -p {port} -c wal_level=logical -c unix_socket_directories=");
        server.run("pg_ctl", &["start", "--pgdata=data", "--log=log", "--options", &options])?;
        Ok(server)
    }

    fn run(&self, program: impl AsRef<Path>, args: &[&str]) -> Result<()> {
        let mut command = Command::new(self.programs.join(program));
        if rustix::process::geteuid().is_root() {
            command.uid(UNPRIVILEGED_USER).gid(UNPRIVILEGED_USER);
        }
        stdout_of(command.args(args).current_dir(self.folder.path())).map(drop)
    }

    fn execute(&self, statement: &str) -> Result<()> {
        let url = format!("postgresql://debezium@127.0.0.1:{}/postgres", self.port);
        self.run("psql", &["--no-psqlrc", "--command", statement, &url])
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.run("pg_ctl", &["stop", "--pgdata=data", "--mode=immediate"]);
    }
}

#[test]
#[ignore = "make test-applications"]
fn debezium_captures_all_rows_despite_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let [database_port, rest_port] = free_ports();
    let database = Postgres::start(database_port)?;
    database.execute("create table orders (id integer primary key)")?;
    let section = site.follow("## Kafka Connect")?;
    site.shell(&format!("sed -i 's/:8083$/:{rest_port}/' worker.properties"))?;
    fs::write(site.path("shop.json"), section.block("json")?.replace("5432", &database_port.to_string()))?;

    let mut command = java("applications/connect")?;
    let mut worker =
        site.spawn(command.args(["org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties"]))?;
    let request = format!("curl -sf --noproxy '*' --json @shop.json http://127.0.0.1:{rest_port}/connectors");
    let created = until(TIMEOUT, "the connector is created", || {
        std::thread::sleep(std::time::Duration::from_secs(1));
        site.shell(&request).ok()
    });
    created.with_context(|| output_tail(&site.path("output")))?;

    let write = |_: &Site, ids: Range<u32>| {
        database.execute(&format!("insert into orders select generate_series({}, {})", ids.start, ids.end - 1))
    };
    let id = |line: &str| u32::try_from(serde_json::from_str::<Value>(line).ok()?["after"]["id"].as_u64()?).ok();
    let read = |site: &Site| Ok(site.committed("shop.public.orders")?.lines().filter_map(id).collect());
    site.survives_kills(&mut worker, write, read).map(drop)
}
