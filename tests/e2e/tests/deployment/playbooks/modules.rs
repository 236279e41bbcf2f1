//! The collection's modules for a cluster's objects, on this machine.

use anyhow::{Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::program::{installed, workspace};

#[test]
#[ignore = "make test-ansible-modules"]
fn modules_are_idempotent_guarded_and_keep_secrets() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = \"127.0.0.1:0\"".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let prompt = Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{} PATH=$PWD:{ansible}/bin:$PATH ANSIBLE_COLLECTIONS_PATH={ansible}/collections ANSIBLE_PIPELINING=1",
        broker.data().display(),
        ansible = installed("ansible")?.display(),
    ))?;
    // A wrapper around `lockgate` records each command line.
    prompt.run(r#"printf '#!/bin/sh\necho "$*" >>%s\nexec %s "$@"\n' $PWD/commands $(command -v lockgate) >lockgate; chmod +x lockgate"#)?;
    let output =
        prompt.run(&format!("ansible-playbook -vvv {}/ansible/tests/objects.yml 2>&1", workspace().display()))?;
    let commands = prompt.prints("cat commands", "user create")?;
    ensure!(!commands.contains("größe") && !output.contains("größe"), "a password is shown");

    let example = Guide::read("docs/ansible-modules.md")?.block("yaml")?;
    std::fs::write(
        prompt.folder.path().join("page.yml"),
        example.replace("lockgate_brokers[0]", "localhost").replace("become: true", ""),
    )?;
    prompt.prints("ansible-playbook page.yml -e billing_password=password", "changed=5").map(drop)
}
