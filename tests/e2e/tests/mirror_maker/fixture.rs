//! Apache Kafka and Lockgate with MirrorMaker between them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::kafka::Kafka;
use lockgate_harness::kcat::{Kcat, KcatRecord};
use lockgate_harness::mirror_maker::{MirrorMaker, TIMEOUT};
use lockgate_harness::operator::{Operator, login_of};
use lockgate_harness::terraform::Terraform;
use lockgate_harness::until;

use super::{GUIDE, PASSWORD};
use crate::mirrors::migration::provider_block;

/// Both clusters.
pub(crate) struct MirrorFixture {
    pub(crate) guide: Guide,
    pub(crate) kafka: Kafka,
    pub(crate) lockgate: Broker,
    pub(crate) at_kafka: Operator,
    pub(crate) at_lockgate: Operator,
    /// kcat for Kafka and for Lockgate, with the credentials of administrators.
    pub(crate) from: Kcat,
    pub(crate) to: Kcat,
}

impl MirrorFixture {
    pub(crate) fn start() -> Result<Self> {
        let kafka = Kafka::shared()?;
        let lockgate = Broker::start(&Options::default())?;
        let at_kafka = Operator::plain(kafka.plaintext_address())?;
        let at_lockgate = Operator::of(&lockgate)?;
        let from = Kcat::plain(kafka.plaintext_address());
        let to = Kcat::configured(&lockgate.data().join("admin/client.properties"));
        Ok(Self { guide: Guide::read(GUIDE)?, kafka, lockgate, at_kafka, at_lockgate, from, to })
    }

    /// A folder with the files that the guide assumes.
    pub(crate) fn folder(&self) -> Result<tempfile::TempDir> {
        let folder = tempfile::tempdir()?;
        let write = |file: &str, text: &str| std::fs::write(folder.path().join(file), text);
        write("kafka.properties", &format!("bootstrap.servers={}\n", self.kafka.plaintext_address()))?;
        write("kafka-mirror.password", PASSWORD)?;
        // The test starts MirrorMaker itself, because it also stops it.
        write("connect-mirror-maker.sh", "#!/bin/sh\n")?;
        let lockgate = std::fs::read_to_string(self.lockgate.data().join("admin/client.properties"))?;
        write("lockgate.properties", &lockgate)?;
        shell(folder.path(), "chmod +x connect-mirror-maker.sh")?;
        Ok(folder)
    }

    /// Runs the guide's commands that create the user and its ACLs on Kafka.
    pub(crate) fn admit_at_kafka(&self, folder: &Path) -> Result<()> {
        let commands = self.guide.section("## 2. Records and offsets")?.blocks("shell");
        shell(folder, commands.first().context("no commands")?).map(drop)
    }

    /// The file with MirrorMaker's permissions on Lockgate.
    pub(crate) fn permissions(&self) -> Result<String> {
        self.guide.section("## 1. Topics, ACLs, users and quotas")?.block("terraform")
    }

    pub(crate) fn admit_at_lockgate(&self) -> Result<()> {
        let mut terraform = Terraform::new(&provider_block(&self.lockgate)?)?;
        terraform.write("mirror.tf", &self.permissions()?)?;
        terraform.set("LOCKGATE_SASL_PASSWORD", &login_of(&self.lockgate, "terraform")?.password);
        terraform.set("TF_VAR_mirror_password", PASSWORD);
        terraform.apply().map(drop)
    }

    /// The text with the addresses and files of this run.
    pub(crate) fn placed(&self, text: &str) -> Result<String> {
        let ca = self.lockgate.ca_path().to_str().context("path is not UTF-8")?.to_owned();
        Ok(text
            .replace("kafka.security.protocol = SASL_SSL", "kafka.security.protocol = SASL_PLAINTEXT")
            .replace("kafka.example:9093", &self.kafka.sasl_address().to_string())
            .replace("lockgate.example:9093", &self.lockgate.bootstrap())
            .replace("/etc/mirror/lockgate-ca.pem", &ca))
    }

    /// MirrorMaker with the settings of a section.
    pub(crate) fn mirror(&self) -> Result<MirrorMaker> {
        self.start_mirror_maker(&self.guide.section("## 2. Records and offsets")?.blocks("properties").concat())
    }

    pub(crate) fn start_mirror_maker(&self, properties: &str) -> Result<MirrorMaker> {
        let passwords = [("KAFKA_PASSWORD", PASSWORD), ("LOCKGATE_PASSWORD", PASSWORD)];
        MirrorMaker::start(&self.placed(properties)?, &passwords)
    }

    /// Waits for a result of MirrorMaker.
    pub(crate) fn until<T>(
        &self,
        mirror: &mut MirrorMaker,
        what: &str,
        mut probe: impl FnMut() -> Option<T>,
    ) -> Result<T> {
        let mut ended = Ok(());
        let found = until(TIMEOUT, what, || {
            // The probes start processes, and MirrorMaker needs the processors.
            std::thread::sleep(std::time::Duration::from_millis(300));
            ended = mirror.check();
            if ended.is_err() { Some(None) } else { probe().map(Some) }
        });
        ended?;
        let found = found.with_context(|| format!("{}\n{}", mirror.log(), self.lockgate.log_tail()))?;
        found.with_context(|| what.to_owned())
    }

    /// Fails if Lockgate refused a request of MirrorMaker, except for the topic that the guide mentions.
    pub(crate) fn refused_nothing(&self) -> Result<()> {
        let log = self.lockgate.log_text();
        let refused: Vec<_> = log
            .lines()
            .filter(|line| line.contains("lockgate::audit: denied") && !line.contains("Topic:heartbeats"))
            .collect();
        ensure!(refused.is_empty(), "the guide's ACLs are not enough: {refused:#?}");
        Ok(())
    }
}

/// The number of records with this value.
pub(crate) fn count(records: &[KcatRecord], value: &str) -> usize {
    records.iter().filter(|record| record.value() == value).count()
}
