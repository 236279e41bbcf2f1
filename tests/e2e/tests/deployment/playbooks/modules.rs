//! The collection's modules for a cluster's objects, on this machine.

use std::time::Instant;

use anyhow::{Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::kafka::Kafka;
use lockgate_harness::program::{installed, workspace};

/// A prompt with Ansible, in which a wrapper around `lockgate` adds each command line to the file `commands`.
fn prompt(connection: &str) -> Result<Prompt> {
    let prompt = Prompt::new(format!(
        "export {connection} PATH=$PWD:{}:$PATH ANSIBLE_COLLECTIONS_PATH=$PWD ANSIBLE_PIPELINING=1; tests={}/ansible/tests",
        installed("ansible/bin")?.display(),
        workspace().display(),
    ))?;
    prompt
        .run("mkdir -p ansible_collections/lockgate; ln -s $(dirname $tests) ansible_collections/lockgate/cluster")?;
    prompt.run(r#"printf '#!/bin/sh\necho "$*" >>%s\nexec %s "$@"\n' $PWD/commands $(command -v lockgate) >lockgate; chmod +x lockgate"#)?;
    Ok(prompt)
}

#[test]
#[ignore = "make test-ansible-modules"]
fn modules_are_idempotent_guarded_and_keep_secrets() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = \"127.0.0.1:0\"".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let prompt = prompt(&format!("LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    let output = prompt.run("ansible-playbook -vvv $tests/objects.yml 2>&1")?;
    let commands = prompt.prints("cat commands", "user create")?;
    ensure!(!commands.contains("größe") && !output.contains("größe"), "a password is shown");

    let example = Guide::read("docs/ansible-modules.md")?.blocks("yaml").concat();
    std::fs::write(
        prompt.folder.path().join("page.yml"),
        example.replace("lockgate_brokers[0]", "localhost").replace("become: true", ""),
    )?;
    prompt.prints("ANSIBLE_PIPELINING=0 ansible-playbook page.yml -e billing_password=password", "changed=7")?;
    prompt.prints("lockgate user delete admin --first-users --yes 2>&1", "logs in as admin").map(drop)
}

#[test]
#[ignore = "make test-ansible-modules"]
fn lists_are_checked_first_spare_what_programs_own_and_are_fast() -> Result<()> {
    let broker =
        Broker::start(&Options { top: vec!["topic_deletion_grace_ms = 86400000".to_owned()], ..Options::default() })?;
    let prompt = prompt(&format!("LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    prompt.run(
        "lockgate topic create app.kept -p 2 -c retention.ms=-1; echo key:value | lockgate produce -K : app.kept
        lockgate topic create source app.old app.a-changelog app.a-repartition app.a-SUBSCRIPTION-RESPONSE-1-topic app.a.DLT \
            app.west.checkpoints.internal app.west.orders app.kept-retry app.kept-retry-1000-0 app.old-retry-0
        lockgate consume app.kept --group behind --from-beginning --exit-at-end; echo key:later | lockgate produce -K : app.kept
        lockgate topic create app.failed -c errors.deadletterqueue.group.enable=true
        lockgate topic create app.connect-offsets -c cleanup.policy=compact
        lockgate mirror create copy --from self --topic source --topic-prefix app.
        echo the-owners-password | lockgate user create owner --password-file -
        lockgate namespace create own. --owner User:owner
        lockgate topic create own.kept; lockgate acl create -p User:owner -t own.kept -o Delete --deny
        for user in old admin '*'; do lockgate acl create -p \"User:$user\" -t app.kept -o Read; done
        lockgate acl create -p User:denied -t app.kept -o Read --deny; lockgate acl create -p User:outside -t other -o Read",
    )?;
    prompt.until("lockgate topic list", "app.source")?;
    let as_owner = format!(
        "#!/bin/sh\nunset LOCKGATE_CLUSTER\nexport LOCKGATE_SASL_PASSWORD=the-owners-password\n\
         exec lockgate --bootstrap-servers localhost:{} --tls-ca-file {} --sasl-username owner \"$@\"\n",
        broker.address().port(),
        broker.ca_path().display()
    );
    std::fs::write(prompt.folder.path().join("lockgate-as-owner"), as_owner)?;
    prompt.run("chmod +x lockgate-as-owner")?;
    prompt.run("ansible-playbook $tests/lists.yml 2>&1")?;

    let play = |task: &str| {
        let text = format!("- {{hosts: localhost, gather_facts: false, tasks: [{{lockgate.cluster.topic: {task}}}]}}");
        std::fs::write(prompt.folder.path().join("play.yml"), text)?;
        let start = Instant::now();
        prompt
            .run(": >commands; ansible-playbook play.yml >>commands 2>&1 || { cat commands; false; }")
            .map(|_| start.elapsed())
    };
    play("{name: app.kept, config: {retention.ms: 1}, confirm_record_loss: {retention.ms: 1}}")?;
    prompt.prints("sed -n '/With retention.ms=1/,$p' commands", "topic alter --config=retention.ms=1")?;

    let singles = play("{name: 'single{{ item }}', partitions: 1}, loop: '{{ range(10) | list }}'")?;
    let topics: Vec<_> =
        (1..=200).map(|number| format!("{{name: t{number}, config: {{retention.ms: {number}000}}}}")).collect();
    let list = play(&format!("{{partitions: 1, topics: [{}]}}", topics.join(", ")))?;
    println!("200 topics in a list: {list:?}; ten single topics: {singles:?}");
    ensure!(list < singles);
    prompt.prints("lockgate topic describe t200", "retention.ms=200000").map(drop)
}

#[test]
#[ignore = "make test-ansible-modules"]
fn modules_are_idempotent_on_apache_kafka() -> Result<()> {
    let kafka = Kafka::unused()?;
    let prompt = prompt(&format!("LOCKGATE_BOOTSTRAP_SERVERS={}", kafka.plaintext_address()))?;
    prompt.run(&format!("ansible-playbook $tests/kafka.yml -e sasl_address={} 2>&1", kafka.sasl_address())).map(drop)
}
