use lockgate_client::admin::MirrorTopicStatus;
use lockgate_tfplugin::{TypedValue, plan_model};

use super::model::{SaslModel, SourceModel, TlsModel};
use super::*;
use crate::fake::FakeCluster;

fn config(server: &str, password: Option<&str>, version: i64) -> MirrorModel {
    let sasl = SaslModel {
        username: "mirror".into(),
        password_wo: password.into(),
        password_wo_version: version.into(),
        ..SaslModel::default()
    };
    let source = SourceModel {
        bootstrap_servers: Field::Known(vec![server.into()]),
        tls: Field::Known(TlsModel::default()),
        sasl: Field::Known(sasl),
        credential: Field::Null,
    };
    let topics = ["orders", "payments-*"].into_iter().collect();
    MirrorModel { name: "old".into(), source: Field::Known(source), topics, ..MirrorModel::default() }
}

fn usual() -> MirrorModel {
    config("a:1", Some("first"), 1)
}

struct Fixture {
    cluster: FakeCluster,
    resource: MirrorResource,
    state: Option<MirrorModel>,
}

impl Fixture {
    async fn with(config: &MirrorModel) -> Self {
        let cluster = FakeCluster::default();
        let mut fixture = Self { resource: MirrorResource::new(cluster.session().await), cluster, state: None };
        assert!(fixture.apply(config).await.is_empty());
        fixture
    }

    /// Refreshes and plans. Returns the summaries of the diagnostics, too.
    async fn plan(&mut self, config: &MirrorModel) -> (ResourcePlan<MirrorModel>, Vec<String>) {
        let mut diagnostics = self.resource.validate(config);
        if let Some(state) = self.state.take() {
            let outcome = self.resource.read(state, PrivateState::default()).await;
            self.state = outcome.state;
            diagnostics.extend(outcome.diagnostics);
        }
        let mut plan = plan_model(&schema::schema(), self.state.as_ref(), config);
        diagnostics.extend(self.resource.plan(&mut plan, &mut PrivateState::default()).await);
        (plan, diagnostics.iter().map(|it| it.summary.clone()).collect())
    }

    /// Applies, and checks that the state has no secret and that the next plan is empty.
    async fn apply(&mut self, config: &MirrorModel) -> Vec<String> {
        let (plan, summaries) = self.plan(config).await;
        let outcome = match plan.prior {
            None => self.resource.create(plan.state, plan.config).await,
            Some(prior) => self.resource.update(prior, plan.state, plan.config, PrivateState::default()).await,
        };
        assert!(!outcome.diagnostics.has_errors(), "{:?}", outcome.diagnostics);
        self.state = outcome.state;
        assert!(self.state.as_ref().is_some_and(|it| it.is_wholly_known() && it.secrets() == MirrorSecrets::default()));
        assert!(!self.plan(config).await.0.has_changes());
        summaries
    }

    fn change(&self, change: impl FnOnce(&mut MirrorStatus)) {
        change(&mut self.cluster.contents().mirrors.get_mut("old").expect("a mirror").0);
    }

    fn stored(&self) -> (MirrorState, Option<String>) {
        let (status, secrets) = self.cluster.contents().mirrors["old"].clone();
        (status.state, secrets.password.map(|password| password.expose().to_owned()))
    }
}

#[tokio::test]
async fn the_secret_is_sent_only_with_a_new_source_or_version() {
    let mut fixture = Fixture::with(&usual()).await;
    fixture.apply(&MirrorModel { schemas: true.into(), ..config("a:1", Some("second"), 1) }).await;
    assert_eq!(fixture.stored().1.as_deref(), Some("first"));
    fixture.apply(&config("a:1", Some("second"), 2)).await;
    assert_eq!(fixture.stored().1.as_deref(), Some("second"));
    assert_eq!(fixture.plan(&config("b:1", None, 2)).await.1, ["A secret is needed"]);
    fixture.apply(&config("b:1", Some("third"), 2)).await;
    assert_eq!(fixture.stored().1.as_deref(), Some("third"));
}

#[tokio::test]
async fn a_refresh_finds_changes_and_keeps_the_spelling_of_the_rest() {
    let config = MirrorModel {
        stop_at: "1970-01-02T01:00:00.5+01:00".into(),
        groups: [].into_iter().collect(),
        rename: Field::Known([("orders".to_owned(), "copy".into())].into()),
        ..usual()
    };
    let mut fixture = Fixture::with(&config).await;
    fixture.change(|status| {
        assert_eq!(status.spec.stop_at_ms, Some(86_400_500));
        status.spec.source.sasl.as_mut().expect("SASL").mechanism = "PLAIN".to_owned();
        status.spec.rename = [("other".to_owned(), "copy".to_owned())].into();
    });
    let prior = fixture.plan(&config).await.0.prior.expect("a state");
    let sasl = prior.sasl().expect("SASL");
    assert_eq!((sasl.mechanism.text(), sasl.password_wo_version.as_i64()), ("PLAIN", Some(1)));
    assert_eq!(Vec::from_iter(prior.spec().rename.into_keys()), ["other"]);
    assert_eq!((&prior.stop_at, &prior.groups), (&config.stop_at, &config.groups));
    fixture.apply(&config).await;
}

#[tokio::test]
async fn a_new_mirror_copies_all_groups_and_an_existing_one_keeps_its_selection() {
    let mut fixture = Fixture::with(&usual()).await;
    fixture.change(|status| assert_eq!(std::mem::take(&mut status.spec.groups), ["*"]));
    fixture.state = fixture.resource.import("old").await.ok();
    fixture.apply(&usual()).await;
    fixture.change(|status| assert!(status.spec.groups.is_empty()));

    let fixture = Fixture::with(&MirrorModel { groups: [].into_iter().collect(), ..usual() }).await;
    fixture.change(|status| assert!(status.spec.groups.is_empty()));
}

#[tokio::test]
async fn an_import_finds_every_setting() {
    let config = MirrorModel {
        exclude_topics: ["x"].into_iter().collect(),
        groups: ["*"].into_iter().collect(),
        topic_prefix: "old.".into(),
        follow_retention: true.into(),
        topic_configs: Field::Known([("retention.ms".to_owned(), "1".into())].into()),
        stop_at: "1970-01-02T00:00:00Z".into(),
        max_bytes_per_second: 7.into(),
        source: Field::Known(SourceModel { credential: "dr".into(), ..SourceModel::default() }),
        ..usual()
    };
    let mut fixture = Fixture::with(&config).await;
    fixture.state = fixture.resource.import("old").await.ok();
    assert!(!fixture.plan(&config).await.0.has_changes());
    fixture.state = fixture.resource.import("missing").await.ok();
    assert!(fixture.plan(&config).await.0.is_create());
}

#[tokio::test]
async fn paused_is_enforced_only_if_it_is_set_and_no_promotion_has_begun() {
    let paused = |paused: bool| MirrorModel { paused: paused.into(), ..usual() };
    let mut fixture = Fixture::with(&paused(true)).await;
    fixture.apply(&usual()).await;
    assert_eq!(fixture.stored().0, MirrorState::Paused);
    fixture.apply(&paused(false)).await;
    fixture.change(|status| status.state = MirrorState::Paused);
    assert!(fixture.plan(&paused(false)).await.0.has_changes());
    fixture.change(|status| status.state = MirrorState::Promoting);
    fixture.apply(&paused(true)).await;
    assert_eq!(fixture.stored().0, MirrorState::Promoting);
}

#[tokio::test]
async fn an_apply_after_a_failover_or_a_deletion_does_not_resume_the_mirror() {
    let config = MirrorModel { paused: false.into(), ..usual() };
    let mut fixture = Fixture::with(&config).await;
    fixture.change(|status| status.state = MirrorState::FailedOver);
    let (plan, summaries) = fixture.plan(&config).await;
    assert!(!plan.has_changes() && summaries.is_empty() && plan.state.state.text() == "failed-over");
    let config = MirrorModel { schemas: true.into(), ..config };
    assert_eq!(fixture.apply(&config).await, ["The mirror has ended"]);
    assert_eq!(fixture.stored().0, MirrorState::FailedOver);

    let (origin, _) = fixture.cluster.contents().mirrors.remove("old").expect("a mirror");
    fixture.cluster.contents().mirror_origins.push(origin);
    let (plan, summaries) = fixture.plan(&config).await;
    assert!(!plan.has_changes() && summaries == ["The mirror was deleted outside Terraform"]);
    fixture.apply(&usual()).await;
    assert!(fixture.cluster.contents().mirrors.is_empty());
    // Without its topics, nothing can have moved.
    fixture.cluster.contents().mirror_origins.clear();
    assert!(fixture.plan(&config).await.0.is_create());
}

#[tokio::test]
async fn a_protected_mirror_is_neither_destroyed_nor_replaced() {
    let mut fixture = Fixture::with(&usual()).await;
    let renamed = MirrorModel { name: "new".into(), deletion_protection: false.into(), ..usual() };
    assert_eq!(fixture.plan(&renamed).await.1, ["The mirror is protected from deletion"]);
    let state = fixture.state.clone().expect("a state");
    assert!(fixture.resource.plan_destroy(&state, &mut PrivateState::default()).await.has_errors());
    assert!(fixture.resource.delete(state, PrivateState::default()).await.state.is_some());
    fixture.apply(&MirrorModel { deletion_protection: false.into(), ..usual() }).await;
    let state = fixture.state.clone().expect("a state");
    assert!(fixture.resource.delete(state, PrivateState::default()).await.state.is_none());
    assert!(fixture.cluster.contents().mirrors.is_empty());
}

#[tokio::test]
async fn a_plan_warns_of_a_stopped_topic() {
    let mut fixture = Fixture::with(&usual()).await;
    fixture.change(|status| status.topics.push(MirrorTopicStatus { state: MirrorState::Stopped, ..<_>::default() }));
    assert_eq!(fixture.plan(&usual()).await.1, ["Mirror \"old\" needs attention"]);
}

#[tokio::test]
async fn a_login_without_tls_names_its_protocol_also_after_an_import() {
    let named = config("SASL_PLAINTEXT://a:1", Some("first"), 1);
    let source = SourceModel { tls: Field::Null, ..named.source.known().expect("a source").clone() };
    let named = MirrorModel { source: Field::Known(source), ..named };
    Fixture::with(&named).await;

    assert_eq!(named.spec().source.bootstrap_servers, ["a:1"]);
    assert!(checks::validate(&MirrorModel::from_spec(&named.spec())).is_empty());
}

#[test]
fn mistakes_are_found_without_a_cluster() {
    let with_source = |change: fn(&mut SourceModel)| {
        let mut source = usual().source.known().expect("a source").clone();
        change(&mut source);
        MirrorModel { source: Field::Known(source), ..usual() }
    };
    let with_key = |source: &mut SourceModel| {
        source.tls = Field::Known(TlsModel { client_cert_pem: "-----BEGIN PRIVATE KEY-----".into(), ..<_>::default() });
    };
    let with_kerberos = |source: &mut SourceModel| {
        source.sasl = Field::Known(SaslModel { mechanism: "GSSAPI".into(), ..<_>::default() });
    };
    for (config, path) in [
        (MirrorModel { stop_at: "yesterday".into(), ..usual() }, "stop_at"),
        (MirrorModel { max_bytes_per_second: 0.into(), ..usual() }, "max_bytes_per_second"),
        (with_source(|source| source.credential = "dr".into()), "source"),
        (with_source(|source| source.bootstrap_servers = Field::Null), "source"),
        (with_source(|source| source.tls = Field::Null), "source"),
        (with_source(with_key), "source.tls.client_cert_pem"),
        (with_source(with_kerberos), "source.sasl.mechanism"),
    ] {
        let summaries: Vec<_> = checks::validate(&config).iter().map(|it| it.summary.clone()).collect();
        assert_eq!(summaries, [format!("Invalid {path}")]);
    }
    assert!(checks::validate(&with_source(|source| source.bootstrap_servers = Field::Unknown)).is_empty());
}
