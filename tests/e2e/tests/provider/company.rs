//! The example of a company's repository: two environments, three teams, and a pipeline that plans with read-only rights.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{ErrorCount, PartitionIndex};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::binary;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt, shell};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::workspace;
use lockgate_harness::requests::produce;
use lockgate_harness::terraform::{CommandOutput, Terraform};
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_harness::{step, until};
use regex::Regex;
use serde_json::json;

const EXAMPLE: &str = "terraform/examples/company";
const TEAMS: [&str; 3] = ["payments", "search", "shipping"];
const NEW_PASSWORD: &str = "the next password";

/// A cluster, and the folder that stands for its bucket.
struct Environment {
    name: &'static str,
    broker: Broker,
    /// Has `admin/` only during the platform's apply.
    bucket: PathBuf,
    admin: Prompt,
}

impl Environment {
    fn start(name: &'static str, repository: &Repository) -> Result<Self> {
        let broker = Broker::start(&Options::default())?;
        let admin = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
        admin.run(&format!("cp -r {:?} .", broker.data().join("public")))?;

        let bucket = admin.folder.path().to_owned();
        let url = format!("file://{}", bucket.display());
        repository.edit(&format!("environments/{name}.env"), &format!("s3://acme-events/{name}"), &url)?;
        Ok(Self { name, broker, bucket, admin })
    }

    fn password(&self, user: &str) -> String {
        format!("{user} in {}", self.name)
    }

    fn log_in(&self, password: &str) -> Result<Connection> {
        let login = Login { user: "payments-app".to_owned(), password: password.to_owned() };
        Connection::login(self.broker.address(), tls_config(&self.broker.ca_path())?, &login)
    }
}

/// A copy of the example with local states, and with the provider in a mirror.
struct Repository {
    terraform: Terraform,
    _mirror: tempfile::TempDir,
}

impl Repository {
    fn new() -> Result<Self> {
        let mirror = tempfile::tempdir()?;
        let platform = if cfg!(target_arch = "aarch64") { "linux_arm64" } else { "linux_amd64" };
        let folder = mirror.path().join("lockgate.invalid/lockgate/lockgate/0.0.1").join(platform);
        fs::create_dir_all(&folder)?;
        fs::copy(binary("terraform-provider-lockgate")?, folder.join("terraform-provider-lockgate"))?;

        let terraform = Terraform::with_mirror(mirror.path(), "")?;
        shell(terraform.path(), &format!("cp -r {:?} company", workspace().join(EXAMPLE)))?;
        let repository = Self { terraform, _mirror: mirror };

        let backend = Regex::new(r#"backend "s3" \{[^}]*\}"#)?;
        for folder in TEAMS.map(|team| format!("teams/{team}")).into_iter().chain(["platform".to_owned()]) {
            let file = format!("{folder}/versions.tf");
            let text = fs::read_to_string(repository.path(&file))?;
            repository.edit(&file, backend.find(&text).context("no backend")?.as_str(), "")?;
        }
        Ok(repository)
    }

    fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        self.terraform.path().join("company").join(file)
    }

    fn edit(&self, file: &str, from: &str, to: &str) -> Result<()> {
        let text = fs::read_to_string(self.path(file))?;
        ensure!(text.contains(from), "{file} lacks {from}");
        Ok(fs::write(self.path(file), text.replace(from, to))?)
    }

    /// A job of the pipeline, which has one secret.
    fn job(&self, secret: &str, arguments: &str) -> Result<CommandOutput> {
        self.terraform.write("job.sh", &format!("{secret} company/run {arguments}"))?;
        self.terraform.script("job.sh")
    }

    fn plan(&self, environment: &Environment, folder: &str) -> Result<CommandOutput> {
        let secret = format!("LOCKGATE_SASL_PASSWORD='{}'", environment.password("plan"));
        self.job(&secret, &format!("plan {} {folder}", environment.name))
    }

    fn apply_team(&self, environment: &Environment, team: &str) -> Result<CommandOutput> {
        let secret = format!("LOCKGATE_SASL_PASSWORD='{}'", environment.password(&format!("{team}-ci")));
        self.job(&secret, &format!("apply {} teams/{team}", environment.name))?.succeeded()
    }

    fn apply_platform(&self, environment: &Environment, payments_password: &str) -> Result<CommandOutput> {
        let mut passwords = json!({"plan": environment.password("plan")});
        for user in TEAMS.into_iter().flat_map(|team| [format!("{team}-ci"), format!("{team}-app")]) {
            passwords[&user] = environment.password(&user).into();
        }
        passwords["payments-app"] = payments_password.into();

        environment.admin.run(&format!("cp -r {:?} .", environment.broker.data().join("admin")))?;
        let output =
            self.job(&format!("TF_VAR_passwords='{passwords}'"), &format!("apply {} platform", environment.name));
        fs::remove_dir_all(environment.bucket.join("admin"))?;
        output?.succeeded()
    }
}

/// An application that logs in anew for each few records.
struct Load {
    password: Mutex<String>,
    logins: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Load {
    /// Ends with an error at the first login or record that fails.
    fn run(&self, environment: &Environment) -> Result<()> {
        while !self.is_stopped.load(Ordering::SeqCst) {
            let password = self.password.lock().expect("the lock is not poisoned").clone();
            let mut connection = environment.log_in(&password).context("a login has failed")?;
            for _ in 0..10 {
                send_order(&mut connection)?;
            }
            self.logins.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn await_logins(&self) -> Result<()> {
        let enough = self.logins.load(Ordering::SeqCst) + 5;
        until(Duration::from_secs(60), "further logins", || {
            (self.logins.load(Ordering::SeqCst) >= enough).then_some(())
        })
    }
}

fn send_order(connection: &mut Connection) -> Result<i64> {
    produce(connection, "payments.orders", PartitionIndex(0), Batch::of(["order"]).encode().freeze())
}

/// Follows the steps of the example's README.
fn rotate(repository: &Repository, prod: &Environment, load: &Load) -> Result<()> {
    let steps = Guide::read(format!("{EXAMPLE}/README.md"))?;
    let rotation = steps.text().lines().find(|line| line.contains("keep_previous = true")).context("no rotation")?;
    let users_of_previous = "lockgate client list --previous-password --connected";
    ensure!(steps.text().contains(users_of_previous));

    let old_password = prod.password("payments-app");
    let mut old_session = prod.log_in(&old_password)?;
    load.await_logins()?;

    repository.edit("platform/main.tf", "prod = {}", rotation)?;
    repository.plan(prod, "platform")?.succeeded()?.includes("0 to add, 1 to change, 0 to destroy")?;
    repository.apply_platform(prod, NEW_PASSWORD)?;
    load.await_logins()?;
    send_order(&mut old_session)?;
    prod.admin.prints(users_of_previous, "payments-app")?;

    NEW_PASSWORD.clone_into(&mut load.password.lock().expect("the lock is not poisoned"));
    drop(old_session);
    prod.admin.until(&format!("{users_of_previous} --json"), "[]")?;

    repository.edit("platform/main.tf", ", keep_previous = true", "")?;
    repository.apply_platform(prod, NEW_PASSWORD)?.includes("0 added, 1 changed, 0 destroyed")?;
    load.await_logins()
}

#[test]
fn pipeline_plans_read_only_applies_two_environments_and_rotates_a_password_under_load() -> Result<()> {
    let repository = Repository::new()?;
    let dev = Environment::start("dev", &repository)?;
    let prod = Environment::start("prod", &repository)?;

    step("apply both environments");
    for environment in [&dev, &prod] {
        repository.apply_platform(environment, &environment.password("payments-app"))?;
        for team in TEAMS {
            let output = repository.apply_team(environment, team)?;
            ensure!(!output.text.contains("have no resource"), "{}", output.text);
        }
    }
    for (environment, partitions) in [(&dev, 2), (&prod, 6)] {
        let operator = Operator::of(&environment.broker)?;
        let mut topics = operator.wait(operator.admin().list_topics())?;
        topics.retain(|topic| !topic.internal && topic.partitions.len() == partitions);
        ensure!(topics.len() == 4, "{topics:?}");
    }

    step("plan a pull request whose retention only prod allows");
    repository.edit("teams/payments/main.tf", "259200000", "1209600000")?;
    repository.plan(&dev, "teams/payments")?.refused(ErrorCount(1), "rule of namespace 'payments.'")?;
    repository.plan(&prod, "teams/payments")?.succeeded()?.includes("0 to add, 1 to change, 0 to destroy")?;

    step("see what was changed by hand");
    dev.admin.run(
        "lockgate acl create -p User:guest -t search.products -o Read
         lockgate acl create -p User:guest --cluster-resource -o Alter
         lockgate config set --topic search.products segment.ms=60000",
    )?;
    let search = repository.plan(&dev, "teams/search")?.succeeded()?;
    search.includes("User:guest|*|Read|Allow|Topic|search.products|Literal")?;
    search.includes("- \"segment.ms\" = \"60000\"")?;
    let platform = repository.plan(&dev, "platform")?.succeeded()?;
    platform.includes("These ACLs have no resource: User:guest|*|Alter|Allow|Cluster|kafka-cluster|Literal")?;
    platform.includes("No changes")?;

    step("rotate a password under load");
    let password = Mutex::new(prod.password("payments-app"));
    let load = Load { password, logins: AtomicUsize::new(0), is_stopped: AtomicBool::new(false) };
    std::thread::scope(|scope| {
        let application = scope.spawn(|| load.run(&prod));
        let rotation = rotate(&repository, &prod, &load);
        load.is_stopped.store(true, Ordering::SeqCst);
        application.join().expect("the application does not panic").and(rotation)
    })?;

    let metrics = prod.broker.metrics()?;
    let failures: Vec<_> =
        metrics.lines().filter(|line| line.starts_with("lockgate_authentication_failures_total")).collect();
    ensure!(!failures.is_empty() && failures.iter().all(|line| line.ends_with(" 0")), "{failures:?}");
    ensure!(prod.log_in(&prod.password("payments-app")).is_err(), "the previous password is still valid");
    dev.log_in(&dev.password("payments-app")).map(drop)
}
