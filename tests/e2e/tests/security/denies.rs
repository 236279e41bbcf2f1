//! Our tools refuse a Deny that denies nothing.

use anyhow::{Result, ensure};
use lockgate_client::admin::{Acl, AclOperation, AclPatternType, AclPermission, AclResourceType};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::console::ask;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, tls_config};
use serde_json::json;

#[test]
fn deny_without_effect_is_refused_and_an_existing_one_can_be_removed() -> Result<()> {
    let top = vec!["super_users = ['User:admin', 'User:ops']".to_owned()];
    let broker = Broker::start(&Options { top, ..Options::default() })?;
    let operator = Operator::of(&broker)?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    let mut console = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;

    for (principal, topic, remedy) in [
        ("User:app", "secret-*", "You probably meant"),
        ("User:app-*", "secret", "User:* for all"),
        ("User:ops", "secret", "setting super_users"),
    ] {
        step(&format!("deny {topic} to {principal}"));
        let create = format!("lockgate acl create --deny -o Read -p '{principal}' -t '{topic}'");
        let apply = |state: &str| {
            let list = json!([{
                "principal": principal, "resource_type": "Topic", "resource_name": topic, "pattern_type": "Literal",
                "operation": "Read", "host": "*", "permission": "Deny", "state": state,
            }]);
            format!("echo '{list}' | lockgate apply acls")
        };
        for command in [format!("{create} --dry-run"), create, apply("present")] {
            prompt.fails(&command, remedy)?;
        }

        let fields = json!({
            "kind": "create-acl", "principal": principal, "type": "Topic", "name": topic, "pattern": "Literal",
            "operation": "Read", "permission": "Deny",
        });
        let page = ask(&mut console, &json!({"Page": {"is_post": true, "path": "change", "fields": fields}}))?;
        ensure!(page.to_string().contains(remedy), "{page}");
        prompt.prints("lockgate --json acl list", "[]")?;

        step("remove the same ACL, which a tool of Kafka's has created");
        let acl = Acl {
            resource_type: AclResourceType::Topic,
            resource_name: topic.to_owned(),
            pattern_type: AclPatternType::Literal,
            principal: principal.to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::Read,
            permission: AclPermission::Deny,
        };
        operator.wait(operator.admin().create_acls(&[acl]))?.remove(0)?;
        prompt.fails(&apply("present"), remedy)?;
        prompt.run(&apply("absent"))?;
        prompt.prints("lockgate --json acl list", "[]")?;
    }

    step("create those that work");
    for principal in ["User:terraform", "User:*", "User:CN=*.example.com"] {
        prompt.run(&format!("lockgate acl create --deny -o Read -p '{principal}' -t secret- --prefixed"))?;
    }
    Ok(())
}
