//! Warns of changes that shorten the life of records, and stops an apply whose plan has not warned of them.
//!
//! A topic's own configs and the cluster's defaults act together, and Terraform plans them in any order. So the one
//! that is planned second reports what both do together.
//!
//! The apply has to know whether the user was warned, but it runs in a new process that learns nothing of the first
//! plan. It does plan each resource again, and Terraform stops if a value that was known in the first plan is unknown
//! in the second. So the attribute `record_loss` is unknown where a plan warns of a loss, and null elsewhere: a loss
//! that only the second plan finds stops the apply.
//!
//! - A *cleanup config* controls retention or cleanup.
//! - A *reset* removes a config, so that the default applies. A topic with deletion protection may not lose records that way.
//! - An alteration's *own* losses are those that it causes alone. Its *combined* losses include the effect of the changes
//!   that were planned before it.
//! - A *run* is one plan or apply.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use lockgate_client::Admin;
use lockgate_client::admin::{
    Alteration, CombinedChanges, ConfigChange, ConfigResource, is_cleanup_config, loss_warnings, reset_loses_records,
};
use lockgate_tfplugin::{Attribute, Diagnostic, Diagnostics, Field, Type};
use tokio::sync::RwLock;

use super::topic_state::ConfigField;
use crate::session::{PlanConnection, Session};

const ORDER_ADVICE: &str =
    "If another change of this run keeps the records, put it first: with depends_on, or in an earlier apply.";
const STOP_NOTE: &str =
    "An apply whose plan lacks this warning stops with \"inconsistent final plan\". Then plan again.";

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
    order: RwLock<()>,
    run: Mutex<Run>,
}

/// What the resources of this plan or apply have registered so far.
#[derive(Default)]
struct Run {
    /// The planned changes of cleanup configs, of topics and of the defaults.
    planned: CombinedChanges,
    /// A planned default for retention or cleanup is known only after apply.
    has_unknown_defaults: bool,
    /// The topics with deletion protection.
    protected: BTreeSet<String>,
    /// By topic, the description of the records that it loses because a config is removed.
    reset_losses: BTreeMap<String, String>,
    /// The topics and defaults that this run has already changed or created.
    applied: BTreeSet<ConfigResource>,
}

/// The warnings about a change, and the planned value of the attribute `record_loss`.
#[derive(Default)]
pub(super) struct LossPlan {
    pub(super) diagnostics: Diagnostics,
    pub(super) record_loss: Field<bool>,
}

impl RecordGuard {
    fn run(&self) -> MutexGuard<'_, Run> {
        self.run.lock().expect("the lock is not poisoned")
    }

    /// Forgets the earlier run of a process that Terraform uses again.
    pub(super) fn reset(&self) {
        *self.run() = Run::default();
    }

    /// Runs `work` under the lock `order`: exclusively for the cluster's defaults, and shared for anything else.
    async fn in_order<T>(&self, resource: &ConfigResource, work: impl Future<Output = T>) -> T {
        if let ConfigResource::Broker(_) = resource {
            let _guard = self.order.write().await;
            return work.await;
        }
        let _guard = self.order.read().await;
        work.await
    }

    /// Registers a topic with deletion protection, even an unchanged one. Returns an error if a reset that was planned
    /// earlier makes the topic lose records.
    pub(super) fn protect(&self, topic: &str) -> Option<Diagnostic> {
        let mut run = self.run();
        run.protected.insert(topic.to_owned());
        run.topic_protection_error(topic)
    }

    /// Warns of the records that an alteration deletes. `config` is the planned attribute. It is needed for its values that are
    /// known only after apply, which the alteration lacks.
    pub(super) async fn plan(&self, session: &Session, alteration: &Alteration, config: &ConfigField) -> LossPlan {
        let has_unknown_values = match config {
            Field::Null => false,
            Field::Unknown => true,
            Field::Known(entries) => entries.iter().any(|(key, value)| value.is_unknown() && is_cleanup_config(key)),
        };
        let resource = &alteration.resource;
        let mut changes = alteration.changes.clone();
        changes.retain(|(key, _)| is_cleanup_config(key));
        let may_change_cleanup = has_unknown_values || !changes.is_empty();
        if !may_change_cleanup || matches!(resource, ConfigResource::Group(_)) {
            return LossPlan::default();
        }

        let alteration = Alteration { resource: resource.clone(), changes };
        let mut plan = LossPlan::default();
        let connection = session.plan_connection().await;
        if let Some(admin) = connection.client() {
            let may_be_apply = !session.ownership().is_planning();
            plan = self.in_order(resource, self.combine(admin, &alteration, has_unknown_values, may_be_apply)).await;
        }

        if has_unknown_values || !matches!(connection, PlanConnection::Ready(_)) {
            let detail = "The retention or cleanup policy cannot be compared with the cluster's before the apply.";
            plan.diagnostics.push(Diagnostic::warning(format!("The change of {resource} may delete records"), detail));
            plan.record_loss = Field::Unknown;
        }
        plan
    }

    /// Asks the cluster what the alteration deletes, both alone and together with the changes planned before it.
    ///
    /// `may_be_apply` says that this may be the plan which Terraform repeats during the apply.
    async fn combine(
        &self,
        admin: &Admin,
        alteration: &Alteration,
        has_unknown_values: bool,
        may_be_apply: bool,
    ) -> LossPlan {
        let resource = &alteration.resource;
        let earlier_changes = self.run().register(alteration, has_unknown_values);
        let own_losses = admin.record_losses(alteration).await;
        let combined_losses = if earlier_changes == CombinedChanges::default() {
            own_losses.clone()
        } else {
            admin.combined_losses(alteration, earlier_changes).await
        };
        let mut lines = loss_warnings(&combined_losses);

        // Remember the losses by resets: they are errors for protected topics, including those that are planned later.
        let mut run = self.run();
        if let Ok(losses) = &combined_losses {
            for loss in losses.iter().filter(|loss| loss.is_by_reset()) {
                run.reset_losses.insert(loss.topic.clone(), loss.to_string());
            }
        }

        let protection_error = match resource {
            ConfigResource::Topic(topic) => {
                if reset_loses_records(alteration, &combined_losses) {
                    run.reset_losses.insert(topic.clone(), lines.join(" "));
                }
                run.topic_protection_error(topic)
            }
            ConfigResource::Broker(_) | ConfigResource::Group(_) => run.protection_error(),
        };
        let mut plan = LossPlan { diagnostics: protection_error.into(), record_loss: Field::Null };
        if lines.is_empty() || plan.diagnostics.has_errors() {
            return plan;
        }

        // Topics and defaults may change before the apply, which cannot detect that. So the warning covers those cases too.
        let changes_defaults = !matches!(resource, ConfigResource::Topic(_));
        if changes_defaults {
            lines.push(
                "The same happens to every topic that has no value of its own at the time of the apply.".to_owned(),
            );
        } else if reset_loses_records(alteration, &combined_losses) {
            lines.push("If the cluster's default is lower at the time of the apply, the topic gets that.".to_owned());
        }

        // `record_loss` marks only a loss that this change causes by itself. A loss that needs two changes is found by
        // whichever is planned second, and the apply may plan them in the other order.
        let may_lose_alone = match &own_losses {
            Ok(losses) => losses.iter().any(|loss| !run.was_combined(&loss.topic)),
            Err(_) => true,
        };
        if may_lose_alone {
            plan.record_loss = Field::Unknown;
            let own_lines: Vec<_> =
                loss_warnings(&own_losses).into_iter().filter(|line| !lines.contains(line)).collect();
            if !own_lines.is_empty() {
                lines.push(format!("If it is applied before the other changes of this run: {}", own_lines.join(" ")));
            }
            if may_be_apply {
                lines.push(STOP_NOTE.to_owned());
            }
        }

        plan.diagnostics
            .push(Diagnostic::warning(format!("The change of {resource} deletes records"), lines.join("\n")));
        plan
    }

    /// Runs the request for an alteration, unless it causes a loss that is forbidden or that the plan has not warned of.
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

    /// Fails if a protected topic loses records through a reset, or if there is a loss that the plan has not warned of.
    async fn check_losses(&self, admin: &Admin, alteration: &Alteration, plan_warned: bool) -> Result<(), Diagnostic> {
        let mut losses = admin.record_losses(alteration).await;
        if let Ok(losses) = &mut losses {
            let run = self.run();
            if let Some(loss) = losses.iter().find(|loss| loss.is_by_reset() && run.protected.contains(&loss.topic)) {
                return Err(protection_error(&loss.to_string()));
            }
            losses.retain(|loss| !run.was_combined(&loss.topic));
        }

        let lines = loss_warnings(&losses).join("\n");
        let loses_records = !lines.is_empty();
        if loses_records && !plan_warned {
            let resource = &alteration.resource;
            let detail = format!("{lines}\nThe configs of {resource} were not changed. Plan again. {ORDER_ADVICE}");
            return Err(Diagnostic::error("The plan did not name this loss of records", detail));
        }
        Ok(())
    }

    /// Notes that this run has changed the configs of a resource, or creates it.
    pub(super) fn set_applied(&self, resource: ConfigResource) {
        self.run().applied.insert(resource);
    }
}

impl Run {
    /// Adds a planned alteration. Returns the earlier ones that may change its effect.
    fn register(&mut self, alteration: &Alteration, has_unknown_values: bool) -> CombinedChanges {
        // A topic is affected only by the defaults, not by other topics.
        if let ConfigResource::Topic(name) = &alteration.resource {
            self.planned.topics.insert(name.clone(), alteration.changes.clone());
            return CombinedChanges { defaults: self.planned.defaults.clone(), topics: BTreeMap::new() };
        }

        let earlier_changes = self.planned.clone();
        self.planned.defaults = [alteration.changes.as_slice(), &earlier_changes.defaults].concat();
        if has_unknown_values {
            self.has_unknown_defaults = true;
        }
        earlier_changes
    }

    /// Whether this run has already changed the defaults or the topic. The plan has then warned of the combined effect.
    fn was_combined(&self, topic: &str) -> bool {
        let cluster_defaults = ConfigResource::Broker(None);
        self.applied.contains(&cluster_defaults) || self.applied.contains(&ConfigResource::Topic(topic.to_owned()))
    }

    /// The error for the first protected topic that may lose records through a reset.
    fn protection_error(&self) -> Option<Diagnostic> {
        self.protected.iter().find_map(|topic| self.reset_error(topic))
    }

    /// The error if this topic is protected, and may lose records through a reset.
    fn topic_protection_error(&self, topic: &str) -> Option<Diagnostic> {
        if self.protected.contains(topic) { self.reset_error(topic) } else { None }
    }

    /// The error if a reset makes the topic lose records, or gives it a default that is not known yet.
    fn reset_error(&self, name: &str) -> Option<Diagnostic> {
        if let Some(loss) = self.reset_losses.get(name) {
            return Some(protection_error(loss));
        }

        let has_reset = self.planned.topics.get(name)?.iter().any(|(_, change)| *change == ConfigChange::Delete);
        if has_reset && self.has_unknown_defaults {
            return Some(protection_error(&format!("The default for topic {name} is known only after apply.")));
        }
        None
    }
}

fn protection_error(loss: &str) -> Diagnostic {
    let detail = format!(
        "A value that is removed from config gives way to the cluster's default. {loss} Keep the value; or if you want to lose \
         the records, write the new value out. {ORDER_ADVICE}"
    );
    Diagnostic::error("The topic is protected from losing records", detail)
}
