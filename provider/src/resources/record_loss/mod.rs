//! Warns of changes that shorten the life of records, and stops an apply whose plan has not warned of them. For a topic with
//! deletion protection it refuses them, unless the topic's `confirm_record_loss` has the new values. A change of the defaults
//! also reaches the topics of other projects, whose protection a plan cannot see, so it needs a confirmation of its own.
//!
//! A topic's retention depends on both its own configs and the cluster's defaults. These are separate resources, which
//! Terraform plans in any order. For example, a topic and the default both have a retention of 7 days. One run removes the
//! topic's value, and lowers the default to 1 day. Neither change alone deletes this topic's records, but together they do.
//! The resource that is planned second reports that.
//!
//! The apply runs in a new process, and has to know whether the user was warned. The attribute `record_loss` tells it:
//!
//! 1. A plan makes the attribute unknown if it warns that the change by itself may lose records, and otherwise null.
//! 2. The apply plans each resource again. If the attribute was null and is now unknown, Terraform itself stops.
//! 3. [`RecordGuard::apply`] checks a last time, just before the request.

mod queries;
mod run;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use lockgate_client::Admin;
use lockgate_client::admin::{
    Alteration, CombinedChanges, ConfigChange, ConfigResource, Counting, LossToConfirm, RecordLoss, is_cleanup_config,
    loss_warnings, losses_to_confirm,
};
use lockgate_common::hcl::quoted;
use lockgate_tfplugin::{Attribute, Diagnostic, Diagnostics, Field, Type};
use tokio::sync::RwLock;

use self::queries::LossQueries;
pub(crate) use self::run::Protection;
use self::run::Run;
use super::config_field::ConfigField;
use crate::session::{PlanConnection, Session};

const ORDER_ADVICE: &str =
    "If another change of this run keeps the records, put it first: with depends_on, or in an earlier apply.";
const STOP_NOTE: &str =
    "An apply whose plan lacks this warning stops with \"inconsistent final plan\". Then plan again.";

type Losses = lockgate_client::Result<Vec<RecordLoss>>;

struct FoundLosses {
    alone: Losses,
    with_earlier_changes: Losses,
}

/// The schema of the attribute `record_loss`.
pub(super) fn attribute() -> Attribute {
    Attribute::computed(
        "record_loss",
        Type::Bool,
        "Null in the state, and `(known after apply)` in a plan that warns of a loss of records by this change. An apply that \
         finds a loss without it stops with \"inconsistent final plan\": then plan again.",
    )
}

/// Checks the config changes of all resources of one plan or apply for a loss of records.
#[derive(Default)]
pub(crate) struct RecordGuard {
    /// A change of a topic takes this lock for reading, and a change of the defaults for writing, so that the two never
    /// overlap.
    defaults_lock: RwLock<()>,
    run: Mutex<Run>,
    queries: LossQueries,
}

/// The warnings about a change, and the planned value of the attribute `record_loss`.
#[derive(Default)]
pub(super) struct LossPlan {
    pub(super) diagnostics: Diagnostics,
    pub(super) record_loss: Field<bool>,
    /// What the change deletes by itself, and no other change of the run prevents.
    pub(super) own_losses: Vec<LossToConfirm>,
}

impl LossPlan {
    /// The error for a change of the defaults that deletes records by values which are not in `confirmed_values`.
    pub(super) fn unconfirmed_defaults_error(&self, confirmed_values: &BTreeMap<String, String>) -> Option<Diagnostic> {
        let unconfirmed_loss = self.own_losses.iter().find(|loss| !loss.is_confirmed_by(confirmed_values))?;
        let values = self.own_losses.iter().flat_map(|loss| loss.values.clone()).collect();
        let detail = format!(
            "{} The defaults also apply to the topics of other projects, which may be protected. If you want that, add this to \
             the lockgate_cluster_config, and apply it before you destroy that resource:\n\n  {}",
            unconfirmed_loss.description,
            confirmation_line(&values)
        );
        Some(Diagnostic::error("A default that deletes records needs a confirmation", detail))
    }
}

/// The line of a resource that confirms these values.
fn confirmation_line(values: &BTreeMap<String, String>) -> String {
    let entries: Vec<_> = values.iter().map(|(name, value)| format!("{} = {}", quoted(name), quoted(value))).collect();
    format!("confirm_record_loss = {{ {} }}", entries.join(", "))
}

impl RecordGuard {
    fn run(&self) -> MutexGuard<'_, Run> {
        self.run.lock().expect("the lock is not poisoned")
    }

    /// Forgets the earlier run of a process that Terraform uses again.
    pub(super) fn reset(&self) {
        *self.run() = Run::default();
    }

    /// Runs `work` under the lock `defaults_lock`: exclusively for the cluster's defaults, and shared for anything else.
    async fn in_order<T>(&self, resource: &ConfigResource, work: impl Future<Output = T>) -> T {
        let changes_defaults = matches!(resource, ConfigResource::Broker(_));
        if changes_defaults {
            let _exclusive_guard = self.defaults_lock.write().await;
            work.await
        } else {
            let _shared_guard = self.defaults_lock.read().await;
            work.await
        }
    }

    /// Registers a topic with deletion protection, even an unchanged one. Returns an error if a change that was planned
    /// earlier makes the topic lose records.
    pub(super) fn protect(&self, topic: &str, protection: Protection) -> Option<Diagnostic> {
        let mut run = self.run();
        run.protected_topics.insert(topic.to_owned(), protection);
        run.protection_error_of(topic)
    }

    /// Warns of the records that an alteration deletes. `config` is the planned attribute. It is needed for its values that are
    /// known only after apply, which the alteration lacks.
    pub(super) async fn plan(&self, session: &Session, alteration: &Alteration, config: &ConfigField) -> LossPlan {
        let has_unknown_values = has_unknown_cleanup_values(config);
        let resource = &alteration.resource;
        let mut changes = alteration.changes.clone();
        changes.retain(|(key, _)| is_cleanup_config(key));
        let may_change_cleanup = has_unknown_values || !changes.is_empty();
        if !may_change_cleanup || matches!(resource, ConfigResource::Group(_)) {
            return LossPlan::default();
        }

        let cleanup_alteration = Alteration { resource: resource.clone(), changes };
        let connection = session.plan_connection().await;
        let is_connected = matches!(connection, PlanConnection::Ready(_));
        if matches!(resource, ConfigResource::Broker(_)) {
            let mut run = self.run();
            run.unchecked_defaults.add_unknown(config);
            if !is_connected {
                run.unchecked_defaults.add_changes(&cleanup_alteration);
            }
            if let Some(error) = run.protection_error(resource) {
                return LossPlan { diagnostics: error.into(), ..LossPlan::default() };
            }
        }

        let mut plan = match connection.client() {
            Some(admin) => {
                let may_be_apply = !session.ownership().is_planning();
                let find_and_report = async {
                    let losses = self.combine(admin, &cleanup_alteration).await;
                    self.report_losses(&cleanup_alteration, &losses, may_be_apply)
                };
                self.in_order(resource, find_and_report).await
            }
            None => LossPlan::default(),
        };

        if has_unknown_values || !is_connected {
            let detail = "The retention or cleanup policy cannot be compared with the cluster's before the apply.";
            plan.diagnostics.push(Diagnostic::warning(format!("The change of {resource} may delete records"), detail));
            plan.record_loss = Field::Unknown;
        }
        plan
    }

    /// Registers the alteration, and asks the cluster for its losses, alone and combined with earlier changes.
    async fn combine(&self, admin: &Admin, alteration: &Alteration) -> FoundLosses {
        let earlier_changes = self.run().register(alteration);
        // Once this run has changed something, it is an apply, and the user has seen the numbers in its plan.
        let is_apply = !self.run().applied_resources.is_empty();
        let counting = if is_apply { Counting::Skip } else { Counting::Count };

        if earlier_changes == CombinedChanges::default() {
            let own = self.find_losses(admin, alteration, earlier_changes, counting).await;
            return FoundLosses { with_earlier_changes: own.clone(), alone: own };
        }
        let (own, combined) = tokio::join!(
            self.find_losses(admin, alteration, CombinedChanges::default(), counting),
            self.find_losses(admin, alteration, earlier_changes, counting),
        );
        FoundLosses { alone: own, with_earlier_changes: combined }
    }

    /// The losses of an alteration that is made together with `others`. Whatever `counting` says, the records are counted
    /// if the loss is forbidden unless there are none.
    async fn find_losses(
        &self,
        admin: &Admin,
        alteration: &Alteration,
        others: CombinedChanges,
        counting: Counting,
    ) -> Losses {
        let ConfigResource::Topic(topic) = &alteration.resource else {
            return admin.combined_losses(alteration, others).await;
        };

        let changes = &alteration.changes;
        if counting == Counting::Skip {
            let losses = self.queries.losses_of(admin, topic, changes, &others.defaults, Counting::Skip).await;
            if self.unconfirmed_error(alteration, &losses).is_none() {
                return losses;
            }
        }
        self.queries.losses_of(admin, topic, changes, &others.defaults, Counting::Count).await
    }

    /// The error for the first loss that a protected topic does not confirm.
    fn unconfirmed_error(&self, alteration: &Alteration, losses: &Losses) -> Option<Diagnostic> {
        let run = self.run();
        losses_to_confirm(alteration, losses).iter().find_map(|loss| run.unconfirmed_loss_error(loss))
    }

    /// Returns an error for an unconfirmed loss of a protected topic, and a warning for any other loss.
    ///
    /// `may_be_apply` says that this may be the plan which Terraform repeats during the apply.
    fn report_losses(&self, alteration: &Alteration, losses: &FoundLosses, may_be_apply: bool) -> LossPlan {
        let resource = &alteration.resource;
        // Losses that could not be read get a line too.
        let mut warning_lines = loss_warnings(&losses.with_earlier_changes);

        let mut run = self.run();
        run.register_losses(alteration, &losses.with_earlier_changes);
        if let Some(error) = run.protection_error(resource) {
            return LossPlan { diagnostics: error.into(), ..LossPlan::default() };
        }
        if warning_lines.is_empty() {
            return LossPlan::default();
        }

        if let Some(note) = later_changes_note(alteration) {
            warning_lines.push(note.to_owned());
        }

        // `record_loss` marks only a loss that this change causes by itself. A loss that needs two changes is found by the
        // change that is planned second. The apply may plan the two in the other order, and would then stop without reason.
        let may_lose_alone = run.may_lose_alone(&losses.alone);
        let record_loss = if may_lose_alone { Field::Unknown } else { Field::Null };
        if may_lose_alone {
            if let Some(note) = own_losses_note(&losses.alone, &warning_lines) {
                warning_lines.push(note);
            }
            if may_be_apply {
                warning_lines.push(STOP_NOTE.to_owned());
            }
        }

        let mut own_losses = losses_to_confirm(alteration, &losses.alone);
        let combined_losses = losses_to_confirm(alteration, &losses.with_earlier_changes);
        own_losses
            .retain(|own| !run.was_combined(&own.topic) && combined_losses.iter().any(|loss| loss.topic == own.topic));

        let warning =
            Diagnostic::warning(format!("The change of {resource} deletes records"), warning_lines.join("\n"));
        LossPlan { diagnostics: warning.into(), record_loss, own_losses }
    }

    /// Runs the request for an alteration, unless it causes a loss that is forbidden or that the plan has not warned of.
    ///
    /// `admin` is `None` for a cluster in memory, as tests use it. The request then runs unchecked.
    pub(super) async fn apply(
        &self,
        admin: Option<&Admin>,
        alteration: &Alteration,
        plan_warned: bool,
        request: impl Future<Output = Result<(), Diagnostic>>,
    ) -> Result<(), Diagnostic> {
        let resource = &alteration.resource;
        let Some(admin) = admin else { return request.await };
        let changes_cleanup = alteration.changes.iter().any(|(key, _)| is_cleanup_config(key));
        if !changes_cleanup {
            return request.await;
        }

        let check_and_send = async {
            self.check_losses(admin, alteration, plan_warned).await?;
            request.await?;
            self.set_applied(resource.clone());
            Ok(())
        };
        self.in_order(resource, check_and_send).await
    }

    /// Fails for an unconfirmed loss of a protected topic, and for a loss that the plan has not warned of.
    async fn check_losses(&self, admin: &Admin, alteration: &Alteration, plan_warned: bool) -> Result<(), Diagnostic> {
        if let ConfigResource::Topic(topic) = &alteration.resource
            && plan_warned
            && !self.run().protected_topics.contains_key(topic)
        {
            return Ok(());
        }

        // The numbers are needed only for the error about a missing warning.
        let counting = if plan_warned { Counting::Skip } else { Counting::Count };
        let mut losses = self.find_losses(admin, alteration, CombinedChanges::default(), counting).await;
        if let Some(error) = self.unconfirmed_error(alteration, &losses) {
            return Err(error);
        }

        if let Ok(losses) = &mut losses {
            let run = self.run();
            // The plan may have warned of a combined loss at the other resource, so `plan_warned` does not apply to such a loss.
            losses.retain(|loss| !run.was_combined(&loss.topic));
        }

        let is_harmless = losses.as_ref().is_ok_and(Vec::is_empty);
        if !is_harmless && !plan_warned {
            let warning_text = loss_warnings(&losses).join("\n");
            let resource = &alteration.resource;
            let detail =
                format!("{warning_text}\nThe configs of {resource} were not changed. Plan again. {ORDER_ADVICE}");
            return Err(Diagnostic::error("The plan did not name this loss of records", detail));
        }
        Ok(())
    }

    pub(super) fn set_applied(&self, resource: ConfigResource) {
        self.run().applied_resources.insert(resource);
    }
}

/// Whether a cleanup config may have a value that is known only after apply.
fn has_unknown_cleanup_values(config: &ConfigField) -> bool {
    match config {
        Field::Null => false,
        Field::Unknown => true,
        Field::Known(entries) => entries.iter().any(|(key, value)| value.is_unknown() && is_cleanup_config(key)),
    }
}

/// The sentence that extends a warning to topics and defaults that change between the plan and the apply. It is needed because
/// the apply knows only that the plan has warned, and not which losses the warning listed.
fn later_changes_note(alteration: &Alteration) -> Option<&'static str> {
    let changes_defaults = !matches!(alteration.resource, ConfigResource::Topic(_));
    let has_reset = alteration.changes.iter().any(|(_, change)| *change == ConfigChange::Delete);
    if changes_defaults {
        Some("The same happens to every topic that has no value of its own at the time of the apply.")
    } else if has_reset {
        Some("If the cluster's default is lower at the time of the apply, the topic gets that.")
    } else {
        None
    }
}

/// The sentence about an alteration's own losses. `None` if `warning_lines` already lists all of them.
fn own_losses_note(own_losses: &Losses, warning_lines: &[String]) -> Option<String> {
    let new_lines: Vec<_> =
        loss_warnings(own_losses).into_iter().filter(|line| !warning_lines.contains(line)).collect();
    if new_lines.is_empty() {
        return None;
    }
    Some(format!("If it is applied before the other changes of this run: {}", new_lines.join(" ")))
}
