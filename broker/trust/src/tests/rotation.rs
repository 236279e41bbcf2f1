use std::sync::atomic::Ordering;

use lockgate_extensions::{AuthorityStage, AuthorityStep};
use lockgate_store_bucket::testing::{ConditionalWrites, TestStore};

use super::in_bucket::bucket_on;
use super::*;

const STEPS: [AuthorityStep; 3] = [AuthorityStep::Begin, AuthorityStep::Switch, AuthorityStep::Finish];

/// Does a step, after the waiting time that it returns.
pub(super) async fn step(
    trust: &ClusterTrust,
    clock: &ManualClock,
    step: AuthorityStep,
) -> Result<AuthorityStage, TrustError> {
    loop {
        let progress = trust.rotate_authority(step).await?;
        if progress.wait_seconds == 0 {
            return Ok(progress.stage);
        }
        clock.advance(1000 * progress.wait_seconds as i64);
    }
}

async fn rotate_everything(trust: &ClusterTrust, clock: &ManualClock, catalog: &Catalog) -> Result<(), TrustError> {
    for one in STEPS {
        step(trust, clock, one).await?;
    }
    trust.rotate_password("admin", catalog).await
}

/// Whether the catalog has the password from the file, for both mechanisms.
async fn password_is_in_catalog(trust: &ClusterTrust, catalog: &Catalog, user: &str) -> bool {
    let credential = read_or_create_user(&trust.storage, user).await.expect("it is there");
    let image = catalog.image();
    assert!(credential.next.is_none(), "it is still being replaced");
    image.users[user].iter().all(|(mechanism, stored)| {
        let password = credential.current.password.as_bytes();
        let salted = mechanism.salted_password(password, &stored.salt, stored.iterations);
        *stored == ScramCredential::from_salted(*mechanism, &salted, stored.salt.clone(), stored.iterations)
    })
}

async fn catalog_of(trust: &ClusterTrust) -> Arc<Catalog> {
    let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty log");
    trust.install_users(&catalog).await.expect("installed");
    catalog
}

#[tokio::test]
async fn rotate_authority_replaces_authority_in_three_steps() {
    let folder = TempDir::new().expect("a folder");
    let clock = Arc::new(ManualClock::at(NOW_MS));
    let trust = open_in_folder(folder.path(), &[], clock.clone()).await.expect("the folder can be used");
    let first = trust.authority_certificate();
    for early in [AuthorityStep::Switch, AuthorityStep::Finish] {
        let done = trust.rotate_authority(early).await;
        assert_eq!(done.is_ok(), early == AuthorityStep::Finish, "nothing is to be finished");
    }
    for _ in 0..2 {
        assert_eq!(step(&trust, &clock, AuthorityStep::Begin).await.expect("begun"), AuthorityStage::Begun);
    }
    let both = trust.trusted_authorities().await.expect("a bundle");
    assert!(both.len() == 2 && both[0] == first && both[1] != first);
    assert_eq!(trust.authority_certificate(), first);
    let error = trust.rotate_authority(AuthorityStep::Finish).await.expect_err("the former still signs");
    assert!(error.to_string().contains("switch first"), "{error}");

    let early = trust.rotate_authority(AuthorityStep::Switch).await.expect("an answer");
    assert!(early.stage == AuthorityStage::Begun && early.wait_seconds == 10, "{early:?}");
    for _ in 0..2 {
        assert_eq!(step(&trust, &clock, AuthorityStep::Switch).await.expect("switched"), AuthorityStage::Switched);
    }
    assert_eq!(trust.authority_certificate(), both[1]);
    assert_eq!(trust.trusted_authorities().await.expect("a bundle"), both);
    assert!(trust.rotate_authority(AuthorityStep::Finish).await.expect("an answer").wait_seconds > 0);
    for _ in 0..2 {
        assert_eq!(step(&trust, &clock, AuthorityStep::Finish).await.expect("finished"), AuthorityStage::Settled);
    }
    // A switch soon after the rotation is a repetition. A day later it is an error.
    assert_eq!(step(&trust, &clock, AuthorityStep::Switch).await.expect("done before"), AuthorityStage::Settled);
    clock.advance(25 * 3_600 * 1_000);
    trust.rotate_authority(AuthorityStep::Switch).await.expect_err("there is nothing to switch to");
    assert_eq!(trust.trusted_authorities().await.expect("a bundle"), both[1..]);
    assert_eq!(start(&folder).await.authority_certificate(), both[1]);
}

#[tokio::test]
async fn rotation_interrupted_at_any_step_can_be_repeated() {
    let mut steps = 0;
    loop {
        let folder = TempDir::new().expect("a folder");
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let mut files = TrustFolder::new(folder.path());
        files.crash_points_left = Some(AtomicUsize::new(usize::MAX));
        let files = Arc::new(files);
        let trust =
            open_storage(TrustStorage::Folder(files.clone()), &[], clock.clone()).await.expect("the trust files");
        trust
            .publish_listeners(&[PublishedListener::with_defaults(&["localhost:1".to_owned()])])
            .await
            .expect("written");
        let first = trust.authority_certificate();
        let catalog = catalog_of(&trust).await;
        files.crash_points_left.as_ref().expect("set").store(steps, Ordering::Relaxed);
        let interrupted = rotate_everything(&trust, &clock, &catalog).await;

        let trust = open_in_folder(folder.path(), &[], clock.clone()).await.expect("the folder can be used");
        assert!(
            trust.trusted_authorities().await.expect("a bundle").contains(&trust.authority_certificate()),
            "after {steps}"
        );
        rotate_everything(&trust, &clock, &catalog).await.unwrap_or_else(|error| panic!("after {steps}: {error}"));
        assert_eq!(
            trust.trusted_authorities().await.expect("a bundle"),
            [trust.authority_certificate()],
            "after {steps}"
        );
        assert_ne!(trust.authority_certificate(), first, "after {steps}");
        assert!(password_is_in_catalog(&trust, &catalog, "admin").await, "after {steps}");
        if interrupted.is_ok() {
            break;
        }
        steps += 1;
    }
    assert!(steps > 20, "only {steps} steps were interrupted");
}

#[tokio::test]
async fn rotation_reaches_other_brokers_even_if_store_loses_answers() {
    for conditional_writes in [ConditionalWrites::Honored, ConditionalWrites::LosesAnswers] {
        let bucket = bucket_on(TestStore::new(conditional_writes));
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let brokers = [(); 2].map(|()| open_in_bucket(&bucket, &[], clock.clone()));
        let [one, other] = brokers;
        let one = one.await.expect("the trust files");
        let other = other.await.expect("the trust files");
        let catalog = catalog_of(&one).await;
        let first = other.authority_certificate();
        step(&one, &clock, AuthorityStep::Begin).await.expect("begun");
        assert_eq!(other.rotate_authority(AuthorityStep::Switch).await.expect("an answer").wait_seconds, 90);
        step(&other, &clock, AuthorityStep::Switch).await.expect("switched");
        assert_eq!(one.authority_certificate(), first);
        one.refresh_authority().await.expect("read");
        assert!(one.authority_certificate() == other.authority_certificate() && one.authority_certificate() != first);
        step(&one, &clock, AuthorityStep::Finish).await.expect("finished");
        assert_eq!(other.trusted_authorities().await.expect("a bundle").len(), 1);
        other.rotate_password("terraform", &catalog).await.expect("replaced");
        assert!(
            password_is_in_catalog(&one, &catalog, "terraform").await
                && password_is_in_catalog(&one, &catalog, "admin").await
        );
    }
}

#[tokio::test]
async fn rotate_password_refuses_other_users() {
    let folder = TempDir::new().expect("a folder");
    let trust = start(&folder).await;
    let catalog = catalog_of(&trust).await;
    let error = trust.rotate_password("../private/ca", &catalog).await.expect_err("no first user");
    assert!(error.to_string().contains("admin and terraform"), "{error}");
}
