//! `lockgate quota`.

use clap::{Args, Subcommand};
use lockgate_client::admin::{AlterMode, Quota, QuotaAlteration, QuotaEntity, QuotaMatch, QuotaName};
use lockgate_client::{Admin, typed};
use serde::Serialize;

use super::config::{key_value, show_unit};
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult, ItemErrors};
use super::output::{Output, Table, warn};

#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List the quotas that match; without a filter, all
    List {
        #[command(flatten)]
        entity: EntityArgs,
        /// Omit quotas with more entities than the filter
        #[arg(long)]
        strict: bool,
    },
    /// Set rates of a user, a client id, both together, or an address
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// Such as producer_byte_rate=10MiB, consumer_byte_rate, request_percentage, controller_mutation_rate, and
        /// for addresses connection_creation_rate
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_rate)]
        rates: Vec<(String, f64)>,
        /// Check only, change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove rates; without keys, all of them
    Remove {
        #[command(flatten)]
        entity: EntityArgs,
        #[arg(value_name = "KEY")]
        keys: Vec<String>,
        /// Check only, change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// The entity of a quota.
#[derive(Debug, Args)]
pub struct EntityArgs {
    /// This user, with or without User:
    #[arg(long, short, conflicts_with = "default_user")]
    user: Option<String>,
    /// All users without their own quota
    #[arg(long)]
    default_user: bool,
    /// This client id
    #[arg(long, value_name = "ID", conflicts_with = "default_client_id")]
    client_id: Option<String>,
    /// All client ids without their own quota
    #[arg(long)]
    default_client_id: bool,
    /// This address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["default_ip", "user", "default_user", "client_id", "default_client_id"])]
    ip: Option<std::net::IpAddr>,
    /// All addresses without their own quota
    #[arg(long, conflicts_with_all = ["user", "default_user", "client_id", "default_client_id"])]
    default_ip: bool,
}

/// Combines a pair of flags such as `--user` and `--default-user`.
fn quota_name(name: Option<String>, is_default: bool) -> Option<QuotaName> {
    match name {
        Some(name) => Some(QuotaName::Named(name)),
        None if is_default => Some(QuotaName::Default),
        None => None,
    }
}

impl EntityArgs {
    fn entity(self) -> QuotaEntity {
        QuotaEntity {
            user: quota_name(self.user, self.default_user),
            client_id: quota_name(self.client_id, self.default_client_id),
            ip: quota_name(self.ip.map(|address| address.to_string()), self.default_ip),
        }
    }

    fn required_entity(self) -> CliResult<QuotaEntity> {
        let entity = self.entity();
        if entity == QuotaEntity::default() {
            let sentence =
                "specify the entity: --user, --client-id, --ip, or --default-user, --default-client-id, --default-ip";
            return Err(CliError::Usage(sentence.to_owned()));
        }
        Ok(entity)
    }
}

#[derive(Serialize)]
struct QuotaChange {
    entity: QuotaEntity,
    dry_run: bool,
}

fn parse_rate(text: &str) -> Result<(String, f64), String> {
    let (key, value) = key_value(text)?;
    let rate = typed::rate(&key, &value).map_err(|error| error.to_string())?;
    Ok((key, rate))
}

pub(super) async fn run(command: QuotaCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    match command {
        QuotaCommand::List { entity, strict } => {
            let admin = connection.admin().await?;
            let matching = if strict { QuotaMatch::Exact } else { QuotaMatch::Partial };
            let filter = typed::quota_entity(&admin, entity.entity(), matching).await?;
            let quotas = admin.list_quotas(&filter, matching).await?;
            output.print(&quotas, || table(&quotas))
        }
        QuotaCommand::Set { entity, rates, dry_run } => {
            let entity = entity.required_entity()?;
            warn_of_star(entity.user.as_ref(), "--default-user");
            warn_of_star(entity.client_id.as_ref(), "--default-client-id");

            let admin = connection.admin().await?;
            let entity = typed::quota_entity(&admin, entity, QuotaMatch::Exact).await?;
            warn(Vec::from_iter(entity.exact_name_warning()));
            if dry_run {
                for (key, rate) in &rates {
                    show_unit(key, &rate.to_string());
                }
            }

            let changes = rates.into_iter().map(|(key, rate)| (key, Some(rate))).collect();
            alter(&admin, QuotaAlteration { entity, changes }, dry_run, output).await
        }
        QuotaCommand::Remove { entity, keys, dry_run } => {
            let entity = entity.required_entity()?;
            let admin = connection.admin().await?;
            let entity = typed::quota_entity(&admin, entity, QuotaMatch::Exact).await?;

            let keys = if keys.is_empty() { all_keys_of(&admin, &entity).await? } else { keys };
            if keys.is_empty() {
                return Err(CliError::Text(format!("There is no quota for {entity}.")));
            }

            // A change to `None` removes the rate.
            let changes = keys.into_iter().map(|key| (key, None)).collect();
            alter(&admin, QuotaAlteration { entity, changes }, dry_run, output).await
        }
    }
}

/// The keys of all rates of exactly this entity. The listing is strict, so a user's quotas with a client id are left
/// out.
async fn all_keys_of(admin: &Admin, entity: &QuotaEntity) -> CliResult<Vec<String>> {
    let quotas = admin.list_quotas(entity, QuotaMatch::Exact).await?;
    Ok(quotas.into_iter().flat_map(|quota| quota.values.into_keys()).collect())
}

fn warn_of_star(name: Option<&QuotaName>, flag: &str) {
    if let Some(QuotaName::Named(name)) = name
        && name.contains('*')
    {
        eprintln!("lockgate: the * in {name:?} is not a wildcard; use {flag} for all without their own quota.");
    }
}

async fn alter(admin: &Admin, alteration: QuotaAlteration, dry_run: bool, output: Output) -> CliResult {
    let mut failures = ItemErrors::default();
    let entity = alteration.entity.clone();
    for (entity, result) in admin.alter_quotas(&[alteration], AlterMode::from_dry_run(dry_run)).await? {
        failures.collect(&format!("quota of {entity}"), result);
    }
    failures.into_result()?;

    let verb = if dry_run { "Would alter" } else { "Altered" };
    let line = format!("{verb} the quota of {entity}.");
    output.print_line(&QuotaChange { entity, dry_run }, &line)
}

fn table(quotas: &[Quota]) -> Table {
    let mut table = Table::new(&["ENTITY", "KEY", "RATE"]);
    for quota in quotas {
        for (key, rate) in &quota.values {
            table.add_row(vec![quota.entity.to_string(), key.clone(), rate.to_string()]);
        }
    }
    table
}
