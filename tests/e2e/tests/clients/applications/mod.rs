//! The programs of docs/clients.md, with the configs that `lockgate client-config` prints, while a broker is killed.

mod config;
mod dead_letters;
mod debezium;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::program::{QUICK_JVM, installed, workspace};
use lockgate_harness::streams::output_tail;
use lockgate_harness::until;

/// This password needs the escapes of JAAS and of properties files.
const PASSWORD: &str = r#"a "quoted\ pass=word; it's #1"#;
const TIMEOUT: Duration = Duration::from_secs(300);
const RECORDS_PER_STEP: u32 = 100;

/// A cluster and a folder after the page's first section.
struct Site {
    cluster: Cluster,
    folder: tempfile::TempDir,
    page: Guide,
}

impl Site {
    fn start(Brokers(brokers): Brokers) -> Result<Self> {
        let cluster = Cluster::start(brokers, &Options::default())?;
        if brokers > 1 {
            cluster.settled()?;
        }
        let site = Self { cluster, folder: tempfile::tempdir()?, page: Guide::read("docs/clients.md")? };
        for user in ["billing", "connect"] {
            fs::write(site.path(&format!("{user}.password")), format!("{PASSWORD}\n"))?;
        }
        site.follow("## A first client")?;
        Ok(site)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn shell(&self, commands: &str) -> Result<String> {
        let url =
            format!("file://{}", self.cluster.brokers[0].ca_path().ancestors().nth(2).context("public/")?.display());
        shell(self.folder.path(), &format!("export LOCKGATE_CLUSTER={url}\n{commands}"))
    }

    /// Runs the commands of a section.
    fn follow(&self, heading: &str) -> Result<Guide> {
        let section = self.page.section(heading)?;
        self.shell(&section.block("sh")?)?;
        Ok(section)
    }

    fn spawn(&self, command: &mut Command) -> Result<Process> {
        let output = fs::File::options().create(true).append(true).open(self.path("output"))?;
        command.current_dir(self.folder.path()).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        Ok(Process(command.spawn().with_context(|| format!("{command:?} cannot be started"))?))
    }

    /// The program of a section, compiled with the libraries in this folder of the cache.
    fn java(&self, heading: &str, libraries: &str) -> Result<Command> {
        fs::write(self.path("Billing.java"), self.follow(heading)?.block("java")?)?;
        let mut javac = Command::new("javac");
        javac.args(["-proc:none", "-d", "classes", "-cp", &class_path(libraries)?, "Billing.java"]);
        stdout_of(javac.current_dir(self.folder.path()))?;
        java(libraries)
    }

    /// Writes numbers before, during and after the kill of each broker, and waits until the topic has them. Returns how many
    /// of its records are repetitions.
    fn survives_kills(
        &mut self,
        program: &mut Process,
        write: impl Fn(&Self, Range<u32>) -> Result<()>,
        read: impl Fn(&Self) -> Result<Vec<u32>>,
    ) -> Result<usize> {
        let mut written = 0;
        let brokers = self.cluster.brokers.len();
        let mut write_more = |site: &Self| {
            written += RECORDS_PER_STEP;
            write(site, written - RECORDS_PER_STEP..written).map(|()| written)
        };

        let mut arrive = |site: &Self, count: u32| {
            let found = until(TIMEOUT, &format!("{count} records arrive"), || {
                std::thread::sleep(Duration::from_secs(1));
                let found = read(site).unwrap_or_default();
                let is_complete = found.iter().copied().collect::<BTreeSet<_>>().into_iter().eq(0..count);
                let has_ended = program.0.try_wait().is_ok_and(|status| status.is_some());
                (is_complete || has_ended).then_some(is_complete.then_some(found))
            });
            let found = found.and_then(|found| found.context("the program has ended"));
            let logs = || format!("{}\n{}", output_tail(&site.path("output")), site.cluster.log_tails());
            found.map(|found| found.len() - count as usize).with_context(logs)
        };

        let mut repeated = arrive(self, write_more(self)?)?;
        for victim in 0..brokers {
            write_more(self)?;
            self.cluster.brokers[victim].kill()?;
            self.cluster.brokers[victim].start_again()?;
            repeated = arrive(self, write_more(self)?)?;
        }
        Ok(repeated)
    }

    fn copies_orders(&mut self, command: &mut Command) -> Result<usize> {
        let mut program = self.spawn(command)?;
        let write = |site: &Self, numbers: Range<u32>| {
            site.shell(&format!("seq {} {} | lockgate produce orders", numbers.start, numbers.end - 1)).map(drop)
        };
        let read = |site: &Self| Ok(site.committed("invoices")?.lines().filter_map(|line| line.parse().ok()).collect());
        self.survives_kills(&mut program, write, read)
    }

    fn committed(&self, topic: &str) -> Result<String> {
        self.shell(&format!("lockgate consume {topic} --from-beginning --exit-at-end --isolation-level read_committed"))
    }
}

fn class_path(libraries: &str) -> Result<String> {
    Ok(format!("classes:{}", installed(libraries)?.join("lib/*").display()))
}

fn java(libraries: &str) -> Result<Command> {
    let mut command = Command::new("java");
    command.args(QUICK_JVM).args(["-Xmx768m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
    command.args(["-cp", &class_path(libraries)?]);
    Ok(command)
}

fn script(site: &Site, heading: &str, language: &str, file: &str, interpreter: &Path) -> Result<Command> {
    fs::write(site.path(file), site.follow(heading)?.block(language)?)?;
    let mut command = Command::new(interpreter);
    command.arg(file);
    Ok(command)
}

#[test]
#[ignore = "make test-applications"]
fn java_program_survives_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let mut command = site.java("## Java", "java/4.4.0")?;
    site.copies_orders(command.arg("Billing")).map(drop)
}

#[test]
#[ignore = "make test-applications"]
fn spring_program_survives_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let mut command = site.java("## Spring", "applications/spring")?;
    site.copies_orders(command.args(["billing.Billing", "--logging.level.root=warn"])).map(drop)
}

#[test]
#[ignore = "make test-applications"]
fn python_program_survives_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let mut command = script(&site, "## Python", "python", "billing.py", &installed("venv/bin/python")?)?;
    site.copies_orders(&mut command).map(drop)
}

#[test]
#[ignore = "make test-applications"]
fn node_program_survives_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let mut command = script(&site, "## Node", "js", "billing.js", Path::new("node"))?;
    site.copies_orders(command.env("NODE_PATH", installed("node/node_modules")?)).map(drop)
}

#[test]
#[ignore = "make test-applications"]
fn go_program_survives_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    fs::write(site.path("main.go"), site.follow("## Go")?.block("go")?)?;
    for file in ["go.mod", "go.sum"] {
        fs::copy(workspace().join("tests/clients/failover/go").join(file), site.path(file))?;
    }
    stdout_of(Command::new("go").args(["build", "-o", "billing"]).env("GOPROXY", "off").current_dir(site.path("")))?;
    let mut command = Command::new(site.path("billing"));
    site.copies_orders(&mut command).map(drop)
}

#[test]
#[ignore = "make test-applications"]
fn flink_job_writes_each_record_once_despite_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let mut command = site.java("## Flink", "applications/flink")?;
    let repeated = site.copies_orders(command.args(["--add-opens=java.base/java.util=ALL-UNNAMED", "Billing"]))?;
    ensure!(repeated == 0, "{repeated} records are repeated");
    Ok(())
}

#[test]
#[ignore = "make test-applications"]
fn spark_job_survives_kills() -> Result<()> {
    let mut site = Site::start(Brokers(3))?;
    let mut command = site.java("## Spark", "applications/spark")?;
    // spark-submit would pass these flags.
    command.args(
        ["sun.nio.ch", "java.nio", "java.lang.invoke"].map(|name| format!("--add-opens=java.base/{name}=ALL-UNNAMED")),
    );
    command.args(["-Dspark.master=local[2]", "-Dspark.ui.enabled=false", "Billing"]).env("SPARK_LOCAL_IP", "127.0.0.1");
    site.copies_orders(&mut command).map(drop)
}
