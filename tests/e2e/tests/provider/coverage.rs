//! What a broker can store, beside what the provider, the export, `terraform query` and Ansible's modules cover.

use std::fs;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::terraform::Terraform;
use regex::Regex;

use super::block;

/// A record of the catalog, its resource without `lockgate_`, and whether Ansible has a module of that name. Ansible's users
/// set the cluster's defaults in the brokers' config file; group configs and mirrors need the command line.
const OBJECTS: [(&str, &str, bool); 9] = [
    ("Topic", "topic", true),
    ("Acl", "acl", true),
    ("UserCredential", "user", true),
    ("ClientQuota", "quota", true),
    ("Namespace", "namespace", true),
    ("BrokerConfig", "cluster_config", false),
    ("GroupConfig", "group_config", false),
    ("Mirror", "mirror", false),
    // Schemas are in a topic.
    ("Topic", "schema", true),
];
/// Records that the cluster writes for itself.
const BOOKKEEPING: &str = "^(Snapshot.*|.*Deleted|Format[0-9]+|TopicRetained|FormerTopicName|ProducerIds|DataShards|Move.*|PartitionPlaced|\
                           MirrorContact|Restored|AccessCopied|JournalLoss.*)$";
/// Number of resources in the test: one of each kind, a second topic and a second quota.
const RESOURCES: usize = OBJECTS.len() + 2;

/// A broker with each kind of object, and a prompt for it.
fn populated() -> Result<(Broker, Prompt)> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = \"127.0.0.1:0\"".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    let source = fs::read_to_string(workspace().join("broker/catalog/src/quota.rs"))?;
    let keys = Regex::new(r#"Self::\w+ => "(\w+_(?:rate|percentage))","#)?;
    let rates = keys.captures_iter(&source).map(|key| format!("{}=900000", &key[1]));
    let (of_ip, rates): (Vec<_>, Vec<_>) = rates.partition(|rate| rate.starts_with("connection"));
    ensure!(rates.len() >= 4 && of_ip.len() == 1, "{rates:?}");
    prompt.run(&format!(
        r#"lockgate topic create orders other -c retention.ms=-1
        lockgate acl create --principal User:billing --topic orders --operation Read,Describe
        echo password | lockgate user create billing --password-file -
        lockgate quota set --user billing {}
        lockgate quota set --default-ip {}
        lockgate namespace create pay. --owner User:billing --owners-may-purge --limit groups=3 --rule retention.ms=..5000 --exempt '.*\.x'
        lockgate config set --all-brokers log.retention.ms=2592000000
        lockgate config set --group 'a group' share.delivery.count.limit=3
        echo '{{"type":"record","name":"R","fields":[{{"name":"f","type":"double","default":1.0}}]}}' >order.avsc && lockgate schema register orders-value order.avsc
        lockgate mirror create copy --from self --topic 'none*' --topic-prefix copy- --max-bytes-per-second 1000000"#,
        rates.join(" "),
        of_ip[0]
    ))?;
    Ok((broker, prompt))
}

fn has_all_objects(terraform: &Terraform) -> Result<()> {
    let resources = terraform.resources()?;
    for (_, resource, _) in OBJECTS {
        ensure!(resources.keys().any(|address| address.starts_with(&format!("lockgate_{resource}."))), "no {resource}");
    }
    terraform.plans_nothing()
}

#[test]
fn each_kind_of_object_has_a_resource_an_export_and_a_module() -> Result<()> {
    let source = fs::read_to_string(workspace().join("broker/catalog/src/record.rs"))?;
    let variants = source.split("pub enum CatalogRecord").nth(1).and_then(|rest| rest.split("\n}").next());
    let bookkeeping = Regex::new(BOOKKEEPING)?;
    for variant in Regex::new(r"(?m)^    ([A-Z]\w*)")?.captures_iter(variants.context("no records")?) {
        let is_covered = OBJECTS.iter().any(|(record, ..)| *record == &variant[1]);
        ensure!(is_covered || bookkeeping.is_match(&variant[1]), "the provider and the export lack {}", &variant[1]);
    }
    for (_, name, has_module) in OBJECTS {
        ensure!(workspace().join(format!("ansible/plugins/modules/{name}.py")).exists() == has_module, "module {name}");
    }

    let (_broker, prompt) = populated()?;
    let notes = prompt.run("lockgate export terraform --output . 2>&1")?;
    ensure!(!notes.contains("quotas.tf") && !notes.contains("configs.tf"), "{notes}");
    let terraform = Terraform::in_folder_with_provider(prompt.folder.path())?;
    terraform.run(&["fmt", "-check", "-diff"])?.succeeded()?;
    terraform.run(&["init"])?.succeeded()?.includes("lockgate.invalid/lockgate/lockgate")?;
    terraform.apply()?.includes(&format!("{RESOURCES} imported, 0 added, 0 changed, 0 destroyed"))?;
    has_all_objects(&terraform)?;

    prompt.run("sed -i 's|lockgate.invalid/||' provider.tf && lockgate export terraform --output . --force")?;
    prompt.prints("cat provider.tf", "source = \"lockgate/lockgate\"").map(drop)
}

#[test]
#[ignore = "make test-terraform-versions"]
fn query_finds_and_imports_a_whole_cluster() -> Result<()> {
    let (broker, _prompt) = populated()?;
    let guide = Guide::read("provider/docs/guides/query.md")?;
    let mut terraform = Terraform::new(&block(&broker))?;
    terraform.set_program(&installed("terraform-versions/terraform/bin/terraform")?);

    let list = guide.block("hcl")?;
    terraform.write("cluster.tfquery.hcl", &list.replace("100000", "1"))?;
    terraform.run(&["query"])?.succeeded()?.includes("The list ends after 1 resources")?;

    let lists = OBJECTS.map(|(_, name, _)| list.replace("lockgate_topic", &format!("lockgate_{name}")));
    terraform.write("cluster.tfquery.hcl", &lists.concat())?;
    terraform.run(&["query", "-generate-config-out=imported.tf"])?.succeeded()?.includes("admin and terraform")?;
    terraform.apply()?.includes(&format!("{RESOURCES} imported, 0 added, 0 changed, 0 destroyed"))?;
    has_all_objects(&terraform)?;

    // Other programs read a state with identities.
    terraform.remove("cluster.tfquery.hcl")?;
    let generated = fs::read_to_string(terraform.path().join("imported.tf"))?;
    terraform.write("imported.tf", &Regex::new(r"(?ms)^import \{.*?^\}")?.replace_all(&generated, ""))?;
    terraform.set_program("terraform".as_ref());
    terraform.plans_nothing()?;

    let acl = "resource \"lockgate_acl\" \"billing\" {\n principal = \"User:billing\"\n resource_type = \"Topic\"\n \
               resource_name = \"orders\"\n operations = [\"Read\", \"Describe\"]\n}\n";
    let mut terraform = Terraform::new(&(block(&broker) + acl + &guide.block("terraform")?))?;
    terraform.set_program(&installed("terraform-versions/terraform/bin/terraform")?);
    terraform.apply()?.includes("1 imported, 0 added, 0 changed, 0 destroyed")
}

#[test]
#[ignore = "make test-terraform-versions"]
fn newest_terraform_and_opentofu_create_replace_and_destroy() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    for program in ["terraform/bin/terraform", "opentofu/bin/tofu"] {
        let example = "provider/examples/ephemeral-resources/lockgate_client_config/ephemeral-resource.tf";
        let config = block(&broker) + &fs::read_to_string(workspace().join(example))?;
        let topic = "resource \"terraform_data\" \"name\" {\n input = \"NAME\"\n}\n\
                     resource \"lockgate_topic\" \"t\" {\n name = terraform_data.name.output\n deletion_protection = false\n}\n";
        let mut terraform = Terraform::new(&(config.clone() + topic))?;
        terraform.set_program(&installed(&format!("terraform-versions/{program}"))?);
        terraform.set("TF_VAR_billing_password", "password");

        terraform.apply().context(program)?;
        terraform.plans_nothing().context(program)?;

        terraform.write("main.tf", &(config + &topic.replace("NAME", "other")))?;
        terraform.apply()?.includes("1 added, 1 changed, 1 destroyed").context(program)?;
        terraform.run(&["destroy", "-auto-approve"])?.succeeded().context(program)?;
    }
    Ok(())
}
