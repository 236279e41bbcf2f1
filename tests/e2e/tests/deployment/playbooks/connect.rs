//! docs/kafka-connect.md on two workers, one of which is killed.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::command::stdout_of;
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::lab_cluster::LabCluster;
use lockgate_harness::program::installed;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{packages, step, until};
use serde_json::{Value, json};

use super::changed_nothing;

const TIMEOUT: Duration = Duration::from_secs(240);
const DATABASE: &str = r#"set -e
    apt-get install --yes --quiet --no-install-recommends postgresql >/dev/null 2>&1
    cd /etc/postgresql/*/main && printf "listen_addresses = '*'\nwal_level = logical\n" >>postgresql.conf
    echo 'host all all samenet scram-sha-256' >>pg_hba.conf && systemctl restart postgresql
    sudo -u postgres psql -c "create user debezium replication password 'database secret'" -c 'create database shop owner debezium' \
        -c '\connect shop' -c 'set role debezium' -c 'create table orders (id integer primary key)'"#;

#[test]
#[ignore = "minutes: make lab"]
fn rows_reach_their_topic_while_a_worker_is_killed() -> Result<()> {
    step("install the broker and the database");
    let Some(cluster) = LabCluster::boot(&["b1", "c1", "c2", "watch"])? else { return Ok(()) };
    let lab = &cluster.lab;
    let folder = cluster.folder.path();
    let page = Guide::read("docs/kafka-connect.md")?;
    let workers = ["c1", "c2"].map(|name| lab.machine(name));
    let watch = lab.machine("watch");

    let vars = json!({
        "broker_package": packages::deb(folder, None)?,
        "broker_cluster_url": cluster.url(),
        "broker_environment": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"},
        "broker_metrics_token": "token",
        "hardening_client_sources": ["10.77.0.0/24"],
    });

    // Java looks up the name of each address, and the machines have no name server.
    for machine in [workers[0], workers[1], watch] {
        machine.run("sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf")?;
    }
    lab.inventory(&["b1"], &[], &vars)?;
    lab.play("site", &[])?;
    lab.inventory(&["b1"], &["watch"], &vars)?;
    watch.run(DATABASE)?;

    let sql = |statement: String| watch.run(&format!("cd / && sudo -u postgres psql shop -c '{statement}'"));
    let insert =
        |round: u64| sql(format!("insert into orders select generate_series({}, {})", round * 100, round * 100 + 99));

    step("write the files of the page");
    let checksums = shell(
        folder,
        &format!(
            r#"cp {archives}/kafka.tgz {archives}/debezium.tar.gz . && cp {inventory} inventory.yml
            printf '%s' 'größe \ "a"' >connect.password && printf '%s' 'a=b: größe\' >rest.password
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out connect-ca.pem 2>/dev/null
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=connect -CA connect-ca.pem -CAkey ca.key -keyout connect.key -out connect.pem \
                -addext basicConstraints=CA:false -addext subjectAltName=IP:{},IP:{} 2>/dev/null
            sha512sum kafka.tgz debezium.tar.gz | cut -d ' ' -f 1"#,
            workers[0].address,
            workers[1].address,
            archives = installed("connect")?.display(),
            inventory = lab.inventory_path().display(),
        ),
    )?;
    let (kafka, debezium) = checksums.trim().split_once('\n').context("no checksums")?;
    let here = |text: String| {
        let addresses = [("10.0.1.31", workers[0]), ("10.0.2.31", workers[1]), ("10.0.1.40", watch)];
        let text =
            addresses.iter().fold(text, |text, (example, machine)| text.replace(example, &machine.address.to_string()));
        text.replace("KAFKA_CHECKSUM", kafka)
            .replace("DEBEZIUM_CHECKSUM", debezium)
            .replace("s3://my-bucket/kafka", &cluster.url())
    };
    fs::write(folder.join("connect.yml"), here(page.block("yaml")?))?;
    let commands = page.blocks("sh");
    let play = |command: &str| {
        let script = format!("{command} >output 2>&1 || {{ tail -n 60 output >&2; exit 1; }}; cat output");
        stdout_of(lab.ansible("sh")?.args(["-c", &script]).current_dir(folder))
    };

    step("refuse invalid variables");
    let connect = commands[0].trim().replace(" lockgate.cluster.site", "");
    for (variables, error) in [
        (json!({"connect_logins": {}}), "admits everyone"),
        (json!({"connect_distribution": {"file": "kafka.tgz", "checksum": "sha512:00"}}), "does not have the checksum"),
    ] {
        let output = play(&format!("! {connect} -e '{variables}'"))?;
        ensure!(output.contains(error) && changed_nothing(&output), "{output}");
    }

    step("install the workers");
    play(commands[0].trim())?;
    let again = play(&format!("{connect} --diff -v"))?;
    ensure!(changed_nothing(&again) && !again.contains("größe"), "{again}");

    step("add prefixes, and remove them");
    let acls = cluster.done(&["acl", "list"])?;
    play(&format!("{connect} -e connect_source_prefixes=old. -e connect_sink_prefixes=older."))?;
    play(&connect)?;
    ensure!(cluster.done(&["acl", "list"])? == acls, "the ACLs of removed prefixes stay");

    step("create the connector with Terraform");
    insert(0)?;
    let mut terraform = Terraform::complete(&here(page.block("hcl")?))?;
    for file in ["connect-ca.pem", "rest.password"] {
        fs::copy(folder.join(file), terraform.path().join(file))?;
    }
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("TF_VAR_database_password", "database secret"),
    ] {
        terraform.set(name, value);
    }
    terraform.write("page.sh", &commands[1].replace("terraform init\n", "").replace("apply", "apply -auto-approve"))?;
    terraform.script("page.sh")?.succeeded()?;
    ensure!(!terraform.state()?.contains("database secret"), "the password is in the state");

    step("check the protection of the REST API");
    let rest = |worker: usize, request: &str| {
        let login = "--cacert connect-ca.pem --noproxy '*' --user \"terraform:$(cat rest.password)\"";
        shell(folder, &format!("curl -s {login} https://{}:8083/{request}", workers[worker].address))
    };
    let anonymous = watch
        .run(&format!("curl -sk -o /dev/null -w '%{{http_code}}' https://{}:8083/connectors", workers[0].address))?;
    ensure!(anonymous == "401", "{anonymous}");
    let stolen = json!({"name": "thief", "config": {"connector.class": "FileStreamSource", "topic": "shop.x",
        "batch.size": "${file:/etc/lockgate-connect/worker.properties:group.id}"}});
    let refusal = rest(0, &format!("connectors --json '{stolen}'"))?;
    ensure!(refusal.contains("Failed to find any class"), "{refusal}");

    step("kill the worker that runs the task");
    let status: Value = serde_json::from_str(&rest(0, "connectors/shop/status")?)?;
    let runs_task = |worker: &usize| status["tasks"][0]["worker_id"] == format!("{}:8083", workers[*worker].address);
    let killed = (0..2).find(runs_task).with_context(|| status.to_string())?;
    let has_rows = |rounds: u64| {
        until(TIMEOUT, "all rows are in the topic", || {
            std::thread::sleep(Duration::from_secs(2));
            let records = cluster.done(&["consume", "shop.public.orders", "-b", "-e"]).ok()?;
            let id = |line| serde_json::from_str::<Value>(line).ok()?["after"]["id"].as_u64();
            (records.lines().filter_map(id).collect::<BTreeSet<_>>() == (0..rounds * 100).collect()).then_some(())
        })
    };
    for round in 1..10 {
        insert(round)?;
        if round == 5 {
            workers[killed].run("systemctl kill --signal KILL lockgate-connect; systemctl stop lockgate-connect")?;
        }
    }
    has_rows(10)?;

    step("restart the workers");
    play(&format!("{connect} -e connect_restart=true -e connect_file_connectors=true -e connect_create_topics=true"))?;
    insert(10)?;
    has_rows(11)?;
    let refusal = rest(0, &format!("connectors --json '{stolen}'"))?;
    ensure!(refusal.contains("Invalid value ${file:"), "{refusal}");

    step("raise the alerts for a failed and for a stalled task");
    // The workers' user may not write this topic.
    let failing = json!({"name": "failing", "config": {"connector.class": "FileStreamSource", "topic": "other", "file": "/etc/hosts"}});
    rest(1, &format!("connectors --json '{failing}'"))?;
    let mut source = json!({"connector.class": "FileStreamSource", "topic": "shop.missing", "file": "/etc/passwd"});
    rest(1, &format!("connectors/stalled/config -X PUT --json '{source}'"))?;
    source["topic"] = "shop.created".into();
    source["topic.creation.default.partitions"] = 1.into();
    source["topic.creation.default.replication.factor"] = (-1).into();
    rest(1, &format!("connectors/creating/config -X PUT --json '{source}'"))?;
    until(TIMEOUT, "the alerts are raised, and the topic is created", || {
        std::thread::sleep(Duration::from_secs(2));
        cluster.done(&["topic", "describe", "shop.created"]).ok()?;
        let alerts = watch.run("curl -sf 127.0.0.1:9090/api/v1/alerts").ok()?;
        (alerts.contains("LockgateConnectTaskFailed") && alerts.contains("LockgateConnectTaskStalled")).then_some(())
    })?;

    step("refuse a Java that is too old for Kafka 4");
    workers[1].run("systemctl stop lockgate-connect")?;
    let copy = format!(
        "-i inventory.yml -i connect.yml connect-1 --become -m unarchive -a 'src={} dest=/opt'",
        installed("connect-3.9/java.tar")?.display()
    );
    play(&format!("ansible {copy}"))?;
    workers[0].run("ln -s /opt/java/bin/java /usr/local/bin/java")?;
    let output = play(&format!("! {connect}"))?;
    ensure!(output.contains("java is too old"), "{output}");

    step("run Kafka 3.9 with that Java, and take back the right to create topics");
    let archive = installed("connect-3.9/kafka.tgz")?;
    let checksum = shell(folder, &format!("sha512sum {} | cut -d ' ' -f 1", archive.display()))?;
    let variables = json!({"connect_distribution": {"file": archive, "checksum": format!("sha512:{}", checksum.trim())},
        "connect_plugins": {}, "connect_file_connectors": true, "connect_create_topics": false});
    play(&format!("{connect} --limit connect-1 -e '{variables}'"))?;
    ensure!(!cluster.done(&["acl", "list"])?.contains("Create"));
    until(TIMEOUT, "its log shows the stalled task", || {
        std::thread::sleep(Duration::from_secs(2));
        let log = "journalctl -u lockgate-connect -o cat | sed -n '/Kafka version: 3.9/,$p'";
        workers[0]
            .run(&format!(r"{log} | grep '^WARN \[stalled|task-0\] \[Producer .*=UNKNOWN_TOPIC_OR'"))
            .ok()
            .map(drop)
    })
}
