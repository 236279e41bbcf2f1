//! A mirror whose source and login are in the broker's config file.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_extensions::{MirrorSecrets, MirrorSource, MirrorSpec};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;

const PASSWORD: &str = "correct horse battery staple";

#[test]
fn named_credential_is_bound_to_its_source_and_its_password_file_can_be_replaced() -> Result<()> {
    let source = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let at_source = Operator::plain(source.plaintext_address())?;
    at_source.create_topic("orders", Partitions(1), &[])?;
    at_source.create_user("app", PASSWORD)?;
    at_source.allow("app", AclResourceType::Topic, "orders", &[AclOperation::Read, AclOperation::DescribeConfigs])?;
    Kcat::plain(source.plaintext_address()).produce("orders", PartitionIndex(0), "none", "key:value\n")?;

    let password_file = tempfile::NamedTempFile::new()?;
    std::fs::write(password_file.path(), "outdated\n")?;
    let section = format!(
        "[mirror_credentials.old]\nbootstrap_servers = [\"localhost:{}\"]\nca_file = {:?}\n\
         mechanism = \"SCRAM-SHA-512\"\nusername = \"app\"\npassword_file = {:?}",
        source.address().port(),
        source.ca_path(),
        password_file.path(),
    );
    let target = Broker::start(&Options { tables: vec![section], ..Options::default() })?;
    let operator = Operator::of(&target)?;

    let create = |bootstrap_servers| {
        let source = MirrorSource { credential: Some("old".to_owned()), bootstrap_servers, ..MirrorSource::default() };
        let spec = MirrorSpec { source, topics: vec!["orders".to_owned()], ..MirrorSpec::default() };
        operator.create_mirror("old", spec, MirrorSecrets::default())
    };

    for (servers, expected) in [
        (vec![source.plaintext_address().to_string()], "its own bootstrap servers"),
        (Vec::new(), "refused to authenticate"),
    ] {
        let error = create(servers).err().map(|error| format!("{error:#}")).unwrap_or_default();
        ensure!(error.contains(expected), "expected {expected:?}, got {error:?}");
    }

    std::fs::write(password_file.path(), format!("{PASSWORD}\n"))?;
    let status = create(Vec::new())?.reaches("orders", PartitionIndex(0), Offset(1))?;
    ensure!(!format!("{status:?}{}", target.log_text()).contains(PASSWORD), "the password is shown");
    Ok(())
}
